# One member and a gateway on one host. split.sh has the whole page, but is too slow for every commit.
exec 2> >(tee daemons.log)
cat > cluster.yaml <<END
log-level: info
consensusd:
  name: m1
  data-dir: raft
  listen: 127.0.0.1:2480
  member:
    - name=m1,peer=http://127.0.0.1:2480,store=127.0.0.1:2481,lease=127.0.0.1:2482
stored:
  data-dir: store
  listen: 127.0.0.1:2481
  member-consensus: 127.0.0.1:2480
leased:
  listen: 127.0.0.1:2482
  consensus: 127.0.0.1:2480
  store: 127.0.0.1:2481
gatewayd:
  client-listen: 127.0.0.1:2379
  consensus: 127.0.0.1:2480
END
quartet stored --config-file cluster.yaml --print-config
for daemon in consensusd stored leased gatewayd; do quartet $daemon --config-file cluster.yaml & done
ready
eventually quartet health 127.0.0.1:2482
{{monitoring: -HUP}}
reloaded() { test "$(grep -c 'reloaded the log level.*DEBUG' daemons.log)" = 4; }
eventually reloaded
etcdctl put /state saved
quartet snapshot save backup.db
etcdctl put /state later
kill $(jobs -p)
wait $(jobs -p) || true
{{split: snapshot restore}}
for daemon in consensusd stored leased gatewayd; do quartet $daemon --config-file cluster.yaml & done
ready
holds /state saved
green
test -d store/restore.replaced-*/badger

{{operations: go install}}
{{operations: quartet help}}
