# Three members share this machine. Each has a directory m<N>.bin with its own link to etcd, so that the
# commands of the page never touch the installed program.
for i in 1 2 3; do mkdir m$i.bin; ln -s "${ETCD:-$(command -v etcd)}" m$i.bin/etcd; done
unset ETCD
path=$PATH
on() {
  PATH=$PWD/m$1.bin:$path etcd=$PWD/m$1.bin/etcd member=$1
  export ETCD_NAME=m$1 ETCD_DATA_DIR=m$1.etcd ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:${1}2380
  export ETCD_INITIAL_CLUSTER=m1=http://127.0.0.1:12380,m2=http://127.0.0.1:22380,m3=http://127.0.0.1:32380
  if [ $1 = 2 ]; then export ETCD_WAL_DIR=m2.wal; else unset ETCD_WAL_DIR; fi
}
systemctl() {
  local url=http://127.0.0.1:${member#1}2379
  if [ $1 = start ]; then
    "$etcd" --listen-peer-urls $ETCD_INITIAL_ADVERTISE_PEER_URLS --listen-client-urls $url --advertise-client-urls $url 2>>m$member.log &
    pids[member]=$!
  else
    kill ${pids[member]}
    wait ${pids[member]} || true
  fi
}
serve() { for port in 2379 22379 32379; do cluster=--endpoints=127.0.0.1:$port; ready; "$@"; done; cluster=; }

(
{{migrating: --print-config}}
)
for i in 1 2 3; do on $i; systemctl start etcd; done
serve true
etcdctl put first etcd
members=$(etcdctl member list)

for i in 1 2 3; do on $i; systemctl stop etcd; done
for i in 1 2 3; do
  on $i
{{migrating: ln -s}}
done
serve holds first etcd
grep -q "imported etcd's data" m?.log
same_members() { test "$(etcdctl member list)" = "$members"; }
eventually same_members
green
etcdctl put second quartet

# has_moved N reports whether each member has moved etcd's files aside N times.
has_moved() { test "$(ls -d m?.etcd/etcd.original-2*/member/snap/db | wc -l)" = $((3 * $1)); }
eventually has_moved 1
for i in 1 2 3; do grep -q placeholder m$i.etcd/member/snap/db; done
test -f m2.etcd/etcd.original-*/member/wal/*.wal
fails ls m2.wal/*.wal

SOURCE=127.0.0.1:2379
{{migrating: MEMBERS=}}
{{migrating: save quartet.db}}
for i in 1 2 3; do
  # The installed etcdctl restores for the installed etcd. TestEtcdDataGoesBackBySnapshot covers etcd 3.7.
  ln -sf "$(PATH=$path command -v etcd)" m$i.bin/etcd.orig
  on $i
{{migrating: restore quartet.db}}
done
for i in 1 2 3; do on $i; systemctl start etcd; done
serve holds first etcd
serve holds second quartet
test ! -e m1.etcd/store

# A second swap is undone with etcd's original files.
for i in 1 2 3; do on $i; systemctl stop etcd; done
for i in 1 2 3; do
  on $i
{{migrating: ln -s}}
done
serve holds second quartet
etcdctl put second discarded
eventually has_moved 2
for i in 1 2 3; do
  on $i
  systemctl stop etcd
  mv "$etcd.orig" "$etcd"
{{migration: original=}}
done
for i in 1 2 3; do on $i; systemctl start etcd; done
serve holds second quartet
