#!/usr/bin/env bash
# Makes a stand-in for the image golang of what this machine has: golang.sh IMAGE, from the
# root of the repository. It holds Go, a shell, modules to fetch, and the compiled packages.
set -euo pipefail
. deploy/goenv.sh
goroot=$(go env GOROOT) cache=$(go env GOCACHE) modules=$(go env GOMODCACHE)
needed() { go list -deps -export -f "$1" ./deploy/cmd/quartet go.etcd.io/etcd/etcdctl/v3; }
{
  printf '%s\n' /tmp /bin/{sh,mkdir,ln,cp} /etc/ssl/certs/ca-certificates.crt "$goroot"/{VERSION,go.env}
  ldd /bin/{sh,mkdir,ln,cp} | grep -o '/[^ ]*\.so[^ ]*'
  find -L "$goroot"/{bin,pkg,src} -name testdata -prune -o -type f ! -name '*_test.go' -print
  find "$modules/cache/download" -name '*.mod'
  needed '{{with .Module}}{{if not .Main}}{{.GoMod}}{{end}}{{end}}' | sed 's/mod$/zip/'
  find "$cache" -name '*-a' # the index
  needed '{{.Export}}'
} | sort -u | tar --create --dereference --hard-dereference --no-recursion --files-from - |
  docker import --change "LABEL stand-in=$1" \
    --change "ENV PATH=$goroot/bin:/bin GOPATH=/go GOCACHE=$cache GOPROXY=file://$modules/cache/download" - "$1"
