{
{{README: make run}}
} &
ready
ln -s "$(command -v etcdctl)" bin/etcdctl
{{README: bin/etcdctl}}
holds /hello world
