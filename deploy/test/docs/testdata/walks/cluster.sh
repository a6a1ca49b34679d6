# The machines db1 to db5 are addresses of the loopback.
for n in 1 2 3 4 5; do echo "127.0.0.1$n db$n"; done >hosts
mount --bind hosts /etc/hosts
on() { HOST=db$1 IP=127.0.0.1$1; }
# Each machine has a directory with only the files that were copied to it.
ssh() { mkdir -p $1 disks && ln -s ../disks $1 && (cd $1 && "${@:2}"); }
start() {
  on $1
  cd $HOST
  {{operations: member --name}} "${@:2}" &
  cd ..
}
printed_flags() { grep -o -e '--initial-cluster-state[[:print:]]*' said; }
serves() { cluster="--endpoints=https://$1 $(tls certs)" ready; }
voters() { test "$(quartet status $cluster | grep -cE '(leader|follower) .* healthy')" = $1; }

{{operations: quartet certs}}
test -z "$(find db? -name ca.key -o -name 'user-*')"
{{operations: members=db1}}
for n in 1 2 3; do start $n; done
for n in 1 2 3; do serves db$n:2379; done
{{operations: quartet status}}
cluster=$(echo $cluster) # one line, for the command that runs under "script"
etcdctl $cluster put kept yes
{{operations: snapshot save}}
cd $HOST
{{operations: quartet doctor}} | grep '3 voters' # this machine's disk may well be too slow for it
{{scaling: quartet gatewayd}} &
cd ..
serves db3:3379
green

{{operations: member add}} >said
start 4 $(printed_flags)
eventually voters 4
green
cluster=${cluster/https:\/\/db1:2379,/}
{{operations: member remove}}
eventually voters 3
green
rm said
script -qec "{{operations: member replace db4}}" /dev/null >said & # on a terminal
replacing=$!
eventually grep -e --initial-cluster said
eventually grep 'waiting for its store.*[0-9]s' said
start 5 $(printed_flags)
wait $replacing
green
over

cluster="--endpoints=https://db2:2379 $(tls certs)" # the only member after the recovery
on 2
{{troubleshooting: log inspect}}
{{troubleshooting: member recover}}
start 2
ready
holds kept yes
green
over

{{recovery: store verify}}
{{recovery: store rebuild}}
{{recovery: store snapshot}}
{{recovery: store salvage}}
{{recovery: log repair}}
{{engines: store convert}}
start 2
ready
holds kept yes
green
over

rm -r disks
cluster="--endpoints=https://db1:2379,https://db2:2379,https://db3:2379 $(tls certs)"
for n in 1 2 3; do
  on $n
  {{operations: snapshot restore backup.db --data-dir}}
  start $n
done
ready
holds kept yes
green
