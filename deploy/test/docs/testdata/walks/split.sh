# This shell is the workstation. Every other host has its own network namespace, directory and shell. A bridge connects them.
hosts="db1 db2 db3 db4 store3 bus gw1 gw2"
declare -A shells
trap 'echo "FAILED: $BASH_COMMAND"; tail -n 20 status */output' ERR
# Unlike the prelude's, this function gives up before the test's timeout, so that the trap prints the logs.
eventually() {
  local end=$((SECONDS + 60))
  until "$@" &>attempt; do
    if ((SECONDS > end)); then
      echo "timed out: $*"
      cat attempt
      return 1
    fi
    sleep 0.1
  done
}
touch hosts
mount --bind hosts /etc/hosts
echo nameserver 127.0.0.1 >resolv.conf
mount --bind resolv.conf /etc/resolv.conf
ip link add name lan up type bridge
ip address add 192.0.2.1/24 dev lan

# on HOST... types its input into the shell of each host, and fails if a command fails there.
on() {
  local host commands
  commands=$(cat)
  for host; do
    echo "$commands" >$host/commands
    echo '. ./commands </dev/null; echo ok >result' >$host/input
    test "$(cat $host/result)" = ok
  done
}
ssh() { (cd $1 && "${@:2}"); }
# stop SIGNAL HOST... ends all daemons of the hosts.
stop() {
  on "${@:2}" <<<"kill -$1 \$(jobs -p)"
  on "${@:2}" <<<wait
}

n=10
for host in $hosts; do
  address=192.0.2.$((++n))
  echo "$address $host" >>hosts
  mkdir $host
  mkfifo $host/input $host/result
  env --chdir $host HOST=$host IP=$address unshare --net --uts bash -e <>$host/input &>$host/output &
  shells[$host]=$!
  on $host <<<'trap "echo failed >result" EXIT'
  ip link add name $host up master lan type veth peer name eth0 netns ${shells[$host]}
  on $host <<'TYPED'
hostname $HOST
ip link set lo up
ip link set eth0 up
ip address add $IP/24 dev eth0
TYPED
done

via() { etcdctl --endpoints=https://$1:2379 $(tls certs) --dial-timeout=30s --command-timeout=30s "${@:2}"; }
# healthy N succeeds if N members are healthy voters, and the status has no complaint.
healthy() {
  quartet status $cluster >status || return
  test "$(grep -cE '(leader|follower) .* healthy' status)" = $1 || return
  fails grep -E '^(FAILING|DEGRADED|DOWN|ALARM)' status
}
# create KEY makes one event, even if it is repeated after a timeout.
create() { printf 'version("%s") = "0"\n\nput %s yes\n\n\n' $1 $1 | via gw1 txn; }
# works STAGE checks a write, the earlier data, the watch and the lease at both gateways.
works() {
  echo "after $SECONDS s: $1"
  eventually create /stage/$1
  echo /stage/$1 >>stages
  for gateway in gw1 gw2; do
    eventually grep -x /stage/$1 $gateway.events
    grep /stage/ $gateway.events | diff stages -
    eventually via $gateway lease keep-alive --once $lease
    has_data $gateway
  done
}
has_data() {
  via $1 get --prefix /stage/ --keys-only --sort-by=CREATE | grep . | diff stages -
  via $1 lease timetolive --keys $lease | grep /leased
}

{{split: quartet certs}}
test -z "$(find $hosts -name ca.key -o -name 'user-*')"
on db1 db2 db3 bus gw1 gw2 <<'TYPED'
{{split: cat > cluster.yaml}}
TYPED
on bus <<<'{{split: quartet nats}}'
on db1 db2 db3 <<<'{{split: in consensusd stored leased}}'
on gw1 gw2 <<<'{{split: quartet gatewayd}}'
for gateway in gw1 gw2; do eventually via $gateway get k; done
{{split: quartet status}}
eventually healthy 3
for host in db1 db2 db3 gw1 gw2; do eventually grep 'connected to NATS' $host/output; done

lease=$(via gw1 lease grant 600 | cut -d ' ' -f 2)
via gw1 put /leased yes --lease $lease
for gateway in gw1 gw2; do via $gateway watch --prefix /stage/ --rev 1 >$gateway.events & done
works started

# Beyond the loopback, the hosts listen only on the page's ports. Each port serves a daemon's certificate, and refuses a stranger.
ports() { nsenter --net --target ${shells[$1]} ss -Hltn not src 127.0.0.1 | grep -oP ':\K\d+' | sort | xargs; }
health() { quartet health $1 --timeout 30s --tls-ca certs/ca.crt --tls-cert $2.crt --tls-key $2.key; }
# needs_certificate ADDRESS expects the server's TLS alert, so an unreachable port does not pass.
needs_certificate() { openssl s_client -quiet -alpn h2 -CAfile certs/ca.crt -connect $1 </dev/null 2>&1 | grep 'alert certificate required'; }
for host in db1 db2 db3; do
  test "$(ports $host)" = "2480 2481 2482"
  for address in $host:{2480,2481,2482}; do
    eventually health $address certs/gatewayd
    fails quartet health $address
    needs_certificate $address
    health $address certs/server 2>&1 | grep 'not permitted' # has no role
    openssl s_client -quiet -alpn h2 -CAfile certs/ca.crt -cert certs/user-root.crt -key certs/user-root.key -connect $address </dev/null 2>&1 |
      grep 'alert bad certificate'
  done
done
for gateway in gw1 gw2; do
  test "$(ports $gateway)" = 2379
  needs_certificate $gateway:2379
done
# NATS greets before its TLS handshake, which openssl cannot follow. Its own client switches to TLS, with the system's CAs.
test "$(ports bus)" = 4222
health nats://bus:4222 certs/gatewayd
SSL_CERT_FILE=certs/ca.crt fails quartet health nats://bus:4222 --timeout 30s
eventually grep "didn't provide a certificate" bus/output

# The leader's host vanishes without closing its connections. A lease still expires.
eventually healthy 3
lost=$(awk '$3 ~ /^leader/ {print $1}' status)
short=$(via gw1 lease grant 2 | cut -d ' ' -f 2)
ip link set dev $lost nomaster
stop KILL $lost
works without-leader
expired() { via gw2 lease timetolive $short | grep 'already expired'; }
eventually expired
ip link set dev $lost master lan
on $lost <<<'{{split: in consensusd stored leased}}'
eventually healthy 3

stop KILL bus
works without-nats
on bus <<<'{{split: quartet nats}}'

{{split: member add}}
on db4 <<'TYPED'
{{split: cat > cluster.yaml}}
TYPED
on db1 db2 db3 db4 <<'TYPED'
{{split: name=db4}}
TYPED
on db4 <<<'{{split: --join}}'
eventually healthy 4
works added

stop TERM db3
on db1 db2 db3 db4 <<'TYPED'
{{split: sed -i}}
TYPED
on store3 <<'TYPED'
HOST=db3
{{split: cat > cluster.yaml}}
{{split: quartet stored}}
TYPED
on db3 <<<'{{split: in consensusd leased}}'
eventually healthy 4
works moved
needs_certificate store3:2481
# While the other stores are stopped, only the moved store can serve a snapshot. The restore below checks its content.
on db1 db2 db4 <<'TYPED'
store=$(ss -Hltnp sport 2481 | grep -oP 'pid=\K\d+')
kill $store
wait $store
TYPED
works only-moved-store
eventually quartet snapshot save backup.db $cluster
on db1 db2 db4 <<<'{{split: quartet stored}}'
eventually healthy 4

# A replacement starts with the printed flags, which override the file's list.
stop KILL db4
on db4 <<<'mkdir old; mv raft store old'
id=$(quartet member list $cluster | awk '$2 == "db4" {print $1}')
quartet member replace $id --with db4 --peer-urls https://db4:2480 $cluster &>said &
replacing=$!
eventually grep -e --initial-cluster said
flags=$(grep -e --join said)
on db4 <<TYPED
STORE=db4:2481 LEASE=db4:2482
quartet consensusd --config-file cluster.yaml $flags &
TYPED
on db4 <<<'for daemon in stored leased; do quartet $daemon --config-file cluster.yaml & done'
wait $replacing
eventually healthy 4
eventually create /stage/after-the-snapshot

echo "after $SECONDS s: replaced"
stop KILL gw1
eventually holds /stage/after-the-snapshot yes
stop TERM gw2
stop TERM db1 db2 db3 db4 store3 bus
for host in db1 db2 db3 db4; do cp backup.db $host; done
on db1 db2 db3 db4 <<<'{{split: snapshot restore}}'
test -d db1/store/restore.replaced-*/badger
mv store3/store store3/old
cp -a db3/store store3
on bus <<<'{{split: quartet nats}}'
on db1 db2 db4 <<<'{{split: in consensusd stored leased}}'
on db3 <<<'{{split: in consensusd leased}}'
on store3 <<<'{{split: quartet stored}}'
on gw1 gw2 <<<'{{split: quartet gatewayd}}'
eventually healthy 4
for gateway in gw1 gw2; do has_data $gateway; done
green

on db1 gw1 <<'TYPED'
{{monitoring: -HUP}}
TYPED
reloaded() { test "$(cat {db1,gw1}/output | grep -c 'reloaded the log level.*DEBUG')" = 4; }
eventually reloaded
