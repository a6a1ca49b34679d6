# What every walk begins with; $1 is the program. See TestDocs.
set -eE
trap 'echo "FAILED: $BASH_COMMAND"' ERR
ip link set lo up
# The docs listen on ports that the kernel would else give to outgoing connections.
echo 50000 60999 >/proc/sys/net/ipv4/ip_local_port_range
mkdir bin
ln -s "$1" bin/quartet
# On a busy machine, bcrypt can exceed the 2 s that etcdctl allows for a login. A later flag overrides this one.
printf '#!/bin/sh\nexec %s --dial-timeout=20s "$@"\n' "$(command -v etcdctl)" >bin/etcdctl
chmod +x bin/etcdctl
PATH=$PWD/bin:$PATH

eventually() { until "$@" >/dev/null 2>&1; do sleep 0.1; done; }
fails() { ! "$@"; }
# ready waits until a read works; $cluster has the flags for the way in.
ready() { eventually etcdctl $cluster --dial-timeout=500ms --command-timeout=500ms get k; }
holds() { test "$(etcdctl $cluster get "$1" --print-value-only)" = "$2"; }
# over stops all that runs.
over() { kill $(jobs -p) 2>/dev/null || true; wait; }
tls() { echo "--cacert=$1/ca.crt --cert=$1/user-root.crt --key=$1/user-root.key"; }
# green fails unless the status has no complaint and all listed endpoints are healthy within seconds.
green() {
  local end=$((SECONDS + 20)) status
  until status=$(quartet status $cluster) && ! grep -E '^(FAILING|DEGRADED|DOWN|ALARM)' <<<"$status" && etcdctl $cluster endpoint health --cluster; do
    test $SECONDS -lt $end
    sleep 0.5
  done
}
