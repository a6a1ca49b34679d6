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
