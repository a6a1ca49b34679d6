#!/usr/bin/env bash
# Builds what a release consists of: deploy/release/build.sh DIR [ARCH...] (amd64 and arm64 if none
# are given). For each: a static program for Linux, and what is in it (CycloneDX), with checksums
# of all. The same commit and Go version make the same files, wherever they are built.
set -euo pipefail
dir=$(realpath -m "$1")
arches=("${@:2}")
((${#arches[@]})) || arches=(amd64 arm64)
cd "$(dirname "$0")/../.."
mkdir -p "$dir"
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
export CGO_ENABLED=0 GOFLAGS=-trimpath
GOBIN="$tools" go install github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.9.0
committed=$(git log -1 --format=%cI)
release=$(sed -n 's/^var Release = "\(.*\)"$/\1/p' services/version/version.go)
for arch in "${arches[@]}"; do
  program=$dir/quartet-linux-$arch
  export GOOS=linux GOARCH=$arch
  go build -buildvcs=false -ldflags='-s -buildid=' -o "$program" ./deploy/cmd/quartet
  "$tools/cyclonedx-gomod" bin -json -noserial -version "v$release" -output "$program.cdx.json" "$program"
  # Out go the time of the build and the hashes of the tool, which differ between machines.
  sed -i -e '/"tools": \[/,/"component":/{/"hashes": \[/,/\]/d}' \
    -e "s/\"timestamp\": \"[^\"]*\"/\"timestamp\": \"$committed\"/" "$program.cdx.json"
done
cd "$dir"
sha256sum quartet-linux-* >SHA256SUMS
