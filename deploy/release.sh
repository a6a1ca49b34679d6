#!/usr/bin/env bash
# Builds what a release consists of: deploy/release.sh DIR [ARCH...] (amd64 and arm64 if none
# are given). For each: a static program for Linux, and what is in it (CycloneDX), with checksums
# of all. The same commit makes the same files, wherever it is built.
set -euo pipefail
dir=$(realpath -m "$1")
arches=("${@:2}")
((${#arches[@]})) || arches=(amd64 arm64)
cd "$(dirname "$0")/.."
mkdir -p "$dir"
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
# The list names the hash of the tool that made it, so that is built reproducibly too.
export CGO_ENABLED=0 GOFLAGS=-trimpath
GOBIN="$tools" go install github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.9.0
committed=$(git log -1 --format=%cI)
for arch in "${arches[@]}"; do
  program=$dir/quartet-linux-$arch
  GOOS=linux GOARCH=$arch go build -buildvcs=false -ldflags='-s -buildid=' -o "$program" ./deploy/cmd/quartet
  "$tools/cyclonedx-gomod" bin -json -noserial -output "$program.cdx.json" "$program" 2>/dev/null
  sed -i "s/\"timestamp\": \"[^\"]*\"/\"timestamp\": \"$committed\"/" "$program.cdx.json"
done
cd "$dir"
sha256sum quartet-linux-* >SHA256SUMS
