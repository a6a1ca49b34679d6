quartet up --members 1 &
ready
{{scaling: quartet bench}} --duration 1s | grep "^| get"
test -z "$(etcdctl get "" --prefix --keys-only)"
over
benchmarks() { QUARTET_BINARY=$PWD/bin/quartet "$BENCHMARKS" "$@"; }
# The measurements of the docs in short form: of two flags the later one counts.
short="--targets compact --members 1 --rounds 1 --total 20 --conns 2 --clients 2 --keys 20 --watchers 2"
{{benchmarks: --svg}} $short | grep '^| txn'
grep -q '<svg' figures.svg
{{performance: scorecard --rounds 3}} --targets compact --members 1 --rounds 1 --scenarios load --load-keys 100 --duration 200ms | grep '^| bulk load'
{{engines: --compare-engines}} --rounds 1 --total 20 --conns 2 --clients 2 --keys 20 | grep '^| measure | badger | pebble |'
# These commands take long even in short form, so they are only parsed.
benchmarks() { "$BENCHMARKS" "$@" --help >/dev/null; }
{{performance: --scenarios capacity}}
{{performance: --targets compose,etcd37-docker}}
{{performance: --scenarios limited-put}}
{{performance: --scenarios uncached-pages}}
{{benchmarks: --scenarios load,get}}
