#!/usr/bin/env bash
# Builds the programs of the test node, and prints the directory that caches them.
set -euo pipefail
cd "$(dirname "$0")"
source ../../goenv.sh
export GOWORK=off

inputs=$(cat build.sh {programs,helm,../../test/etcd37}/go.mod programs/*/*.go | sha256sum | cut -c1-12)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/quartet/kubernetes-$inputs
if [ ! -d "$cache" ]; then
  version=$(go list -C programs -m -f '{{.Version}}' k8s.io/kubernetes)
  stamp="-X k8s.io/component-base/version"
  go build -C programs -o "$cache.new/" \
    -ldflags="-s $stamp.gitVersion=$version $stamp.gitMajor=1 $stamp.gitMinor=$(cut -d. -f2 <<<"$version")" tool ./...
  go build -C helm -o "$cache.new/" -ldflags=-s tool
  go build -C ../../test/etcd37 -o "$cache.new/etcd" -ldflags=-s .
  go build -C ../.. -o "$cache.new/etcdutl" -ldflags=-s go.etcd.io/etcd/etcdutl/v3
  mv "$cache.new" "$cache"
fi
echo "$cache"
