{
{{README: make run}}
} &
ready
{{README: bin/etcdctl}}
holds /hello world
