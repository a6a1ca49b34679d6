#!/bin/sh
# sandbox.sh DIR builds a disposable copy of this machine at the empty directory DIR, enters it, prints
# "ready" and waits until its input ends. All writes go to memory. The copy has its own mount and
# network namespaces.
set -eu
exec unshare --mount --propagation private --net sh -euc '
  mount -t tmpfs tmpfs "$1"
  cd "$1"
  mkdir upper work root
  mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
  mount -t tmpfs tmpfs root/run
  mount --rbind /dev root/dev
  mount --rbind /proc root/proc
  ip link set lo up
  exec chroot root sh -c "echo ready && exec cat"
' sh "$1"
