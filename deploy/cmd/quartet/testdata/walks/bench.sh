# The measurements of the docs in short form: of two flags the later one counts.
mkdir -p deploy/docs
short="--targets compact --members 1 --rounds 1 --total 20 --conns 2 --clients 2 --keys 20 --watchers 2"
{{README: quartet bench}} $short | grep '^| txn'
rm deploy/docs/figures.svg
{{performance: bench --targets}} $short | grep '^| txn'
{{performance: bench --members}} $short | grep keep-alive
{{performance: bench growth}} --targets compact --of keys --sizes 1000 --last 200ms
grep -q '<svg' deploy/docs/figures.svg
grep -q '<svg' deploy/docs/growth.svg
