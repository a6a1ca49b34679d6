quartet up &
ready
etcdctl put kept yes
over
{
{{engines: quartet up}}
} &
ready
holds kept yes
test -d quartet-data/m3/store/pebble
{{engines: bench scorecard}} --load-keys 100 --duration 200ms | grep "restart after a kill"
