exec 2> >(tee daemons.log)
{{operations: cat > cluster.yaml}}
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
{{operations: --store-dir}}
for daemon in consensusd stored leased gatewayd; do quartet $daemon --config-file cluster.yaml & done
ready
holds /state saved
green
test -d store/restore.replaced-*/badger

{{operations: go install}}
{{operations: quartet help}}
