quartet member &
ready
etcdctl put /shop/k wanted
{{backup: --to backups --metrics-listen}}
stored() { curl -fsS 127.0.0.1:2490/metrics | grep -x "quartet_backup_revision $1"; }
eventually stored 2
time=$(date -u +%FT%T.%NZ)
etcdctl del /shop/k
eventually stored 3
{{backup: --dry-run}}
holds /shop/k wanted
