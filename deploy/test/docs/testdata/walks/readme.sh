{
{{README: cmd/quartet up}}
} &
ready
etcdctl put /hello world
holds /hello world
