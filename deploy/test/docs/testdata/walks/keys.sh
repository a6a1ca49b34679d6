{{keys: --initial-keys}}
holds /config/greeting hello
{{keys: exported.yaml}}
test "$(head -1 exported.yaml)" = '/config/agent: "007"'
tail -n +2 exported.yaml | cmp - keys.yaml
{{keys: --dry-run}}
quartet keys export | cmp - keys.yaml
etcdctl get --prefix / -w json | quartet keys import - | grep -x '0 created, 0 updated, 0 deleted, 2 unchanged, 0 skipped'
