#!/usr/bin/env bash
# Builds the same image as the Dockerfile with the Go of this machine, where no
# base image can be pulled: deploy/docker/build.sh [IMAGE]
set -euo pipefail
cd "$(dirname "$0")/../.."
image=${1:-quartet:latest}
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
mkdir -p "$context"/image/{data,certs,bin}
ln -s /quartet "$context/image/bin/etcd"
CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags=-s -o "$context/image/quartet" ./deploy/cmd/quartet
# The Dockerfile's last stage, with this directory in place of the first one.
sed -n '/^FROM scratch/,$p' deploy/docker/Dockerfile | sed 's/--from=build //' >"$context/Dockerfile"
DOCKER_BUILDKIT=0 docker build --quiet --tag "$image" "$context"
