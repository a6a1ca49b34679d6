# On a terminal, commands that last show their progress.
shows() { script -qec "quartet ${*:2}" screen </dev/null && grep "$1 .*%" screen; }
quartet member --console-listen 127.0.0.1:2378 & ready
curl -fsS 127.0.0.1:2378/api/cluster
etcdctl put k v
# The first endpoint is down, which is when a backup is wanted.
shows saving snapshot save backup.db --endpoints=127.0.0.1:1,127.0.0.1:2379
over
shows checking snapshot inspect backup.db
shows restoring snapshot restore backup.db
shows reading log inspect --data-dir default.etcd
shows reading log repair --data-dir default.etcd --accept-loss
shows verifying store verify --data-dir default.etcd/store
shows converting store convert --data-dir default.etcd/store
