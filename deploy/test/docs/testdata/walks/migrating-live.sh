# Three members share this machine. Each has a directory m<N>.bin with its own link to etcd, as in migrating.sh.
for i in 1 2 3; do mkdir m$i.bin; ln -s "$(command -v etcd)" m$i.bin/etcd; done
path=$PATH
SOURCE=127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379
export ETCD_HEARTBEAT_INTERVAL=50 ETCD_ELECTION_TIMEOUT=500
on() {
  PATH=$PWD/m$1.bin:$path etcd=$PWD/m$1.bin/etcd member=$1
  export ETCD_NAME=m$1 ETCD_DATA_DIR=m$1.etcd ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:${1}2380
  export ETCD_INITIAL_CLUSTER=m1=http://127.0.0.1:12380,m2=http://127.0.0.1:22380,m3=http://127.0.0.1:32380
  if [ $1 = 2 ]; then export ETCD_WAL_DIR=m2.wal; else unset ETCD_WAL_DIR; fi
}
systemctl() {
  local url=http://127.0.0.1:${member#1}2379
  case $1 in
  start)
    "$etcd" --listen-peer-urls $ETCD_INITIAL_ADVERTISE_PEER_URLS --listen-client-urls $url --advertise-client-urls $url 2>>m$member.log &
    pids[member]=$!
    ;;
  kill) kill -KILL ${pids[member]} ;;
  stop) wait ${pids[member]} || true ;;
  esac
}

for i in 1 2 3; do on $i; systemctl start etcd; done
ready
etcdctl put key first

{{migrating: migrate cut-over}}
fails etcdctl put key refused
{{migrating: migrate abort}}

{{migrating: MEMBERS=}}
for i in 1 2 3; do
  on $i
  (
{{migrating: migrate --from-endpoints}}
  ) >m$i.out &
  migrations[i]=$!
done
for i in 1 2 3; do eventually grep -q "ready for the cut-over" m$i.out; done
ETCD_DATA_DIR=m1.etcd/new fails quartet member >/dev/null 2>refusal
grep -q "unfinished migration" refusal
etcdctl put key second

{{migrating: migrate cut-over}}
for i in 1 2 3; do wait ${migrations[i]}; done
test "$(grep -h "^finished at revision 3:" m?.out | uniq -c | awk '{print $1}')" = 3
for i in 1 2 3; do
  on $i
{{migrating: --signal=KILL}}
done
for i in 1 2 3; do
  on $i
{{migrating: ln -s}}
done
for port in 2379 22379 32379; do cluster=--endpoints=127.0.0.1:$port; ready; holds key second; done
test "$(etcdctl get key --rev 2 --print-value-only)" = first
etcdctl put key third
green
test -d m1.etcd/store
