{{memory: quartet up}} &
ready
etcdctl put kept yes
{{storage: quartet status}}
over
{
{{engines: quartet up}}
} &
ready
holds kept yes
green
test -d quartet-data/m3/store/pebble
