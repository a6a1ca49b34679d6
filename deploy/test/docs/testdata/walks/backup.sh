quartet member &
ready
etcdctl put k base
{{backup: --to backups --metrics-listen}}
backup=$!
stored() { curl -fsS 127.0.0.1:2490/metrics | grep -x "quartet_backup_revision $1"; }
eventually stored 2
etcdctl put k wanted
revision=3
eventually stored 3
time=$(date -u +%FT%T.%NZ)
etcdctl put k mistake
eventually stored 4
eventually curl -fsS 127.0.0.1:2490/health
{{backup: /health}}
{{backup: backup verify}}
kill $backup
wait $backup
fails quartet backup verify --from backups --max-age 1ms
{{backup: --encrypt-to}}
backup=$!
eventually quartet backup verify --from encrypted
kill $backup
wait $backup
{{backup: --identity-file}}
over

bump=1000000000
{
{{backup: --data-dir newest}}
{{backup: --output restored.db}}
{{backup: --chain 1}}
} >restores
for result in 'newest to revision 4' {by-revision,by-time,restored.db,first-chain}' to revision 3'; do grep "^restored $result " restores; done
test "$(grep -c 'bumped to 100000000[34]$' restores)" = 4
quartet snapshot inspect restored.db

echo garbage >>"$(find backups -name '*.changes' | sort | tail -1)"
fails quartet backup verify --from backups
fails quartet backup restore --from backups --data-dir earlier
{{backup: --accept-earlier}}
quartet member --data-dir earlier &
ready
holds k wanted
green
over

# A restore has a user that was added just before the backup stopped.
mkdir planned && cd planned
quartet member &
ready
{{backup: --to backups --metrics-listen}}
backup=$!
eventually curl -fsS 127.0.0.1:2490/health
etcdctl user add shop:secret
kill $backup
wait $backup
over
quartet backup restore --from backups --data-dir newest
quartet member --data-dir newest &
ready
etcdctl user get shop

# The walk has no S3 server, so this command is only parsed. TestRandomHistoryInS3 uses a bucket.
quartet() { command quartet "$@" --help >/dev/null; }
{{backup: s3://}}
