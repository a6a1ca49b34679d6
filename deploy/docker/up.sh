#!/usr/bin/env bash
# Builds the image and bin/etcdctl, and then starts or changes the cluster of docker-compose.yml as apply.sh does. The
# arguments go to Compose's "up". With --upgrade, it acts as upgrade.sh does.
set -euo pipefail
cd "$(dirname "$0")/../.."
scripts=deploy/docker
. "$scripts/change.sh"

command -v docker >/dev/null || fail 'Docker is not installed (Debian package docker.io). "make run" needs no Docker.'
docker compose version &>/dev/null || command -v docker-compose >/dev/null || fail 'Docker Compose is not installed.' "$compose_advice"
docker ps >/dev/null || fail 'The Docker daemon is unreachable. Start it, and check that your user is in the group docker.'

open_project
image=$new_image
# The build below moves the image's tag, so the owner and the release are checked first.
earlier_image=$(image_id "$image") || true
if [[ ! $earlier_image ]]; then
  require_owner ''
elif [[ -e bin ]]; then
  require_owner "$image"
else
  require_owner "$image" 'an unknown directory' # this clone has built nothing, so it has hardly started a cluster
fi
# An image that was pulled or derived, for example with another engine, must not be replaced.
built_as=$(docker image inspect --format '{{index .Config.Labels "quartet.built-as"}}' "$image" 2>/dev/null) || built_as=$image
[[ $image != quartet:latest ]] || built_as=$image
[[ $image == "$built_as" ]] || require_current_image "$image" # first, because the next refusal advises to stop the cluster
require_recent_release

if go list -m &>/dev/null; then
  echo 'Building bin/quartet and bin/etcdctl. The first build takes some minutes.'
  [[ $OSTYPE == linux* && $image == "$built_as" ]] || make -s build # otherwise build.sh builds the same programs
  build=(deploy/docker/build.sh "$image" quartet)
else
  echo 'Go is missing or cannot read go.work, so the build needs the base image of the Dockerfile.'
  # On the containerd image store, an attestation gives each build a new image ID, for which every container would restart.
  build=(env BUILDX_NO_DEFAULT_ATTESTATIONS=1 "${program[@]}" build certs)
fi

if [[ $image == "$built_as" ]]; then
  echo "Building the image $image from this clone."
  "${build[@]}"
else
  echo "Using your image $image unchanged."
fi

if [[ ! -e bin/etcdctl && $OSTYPE == linux* ]]; then
  container=$(docker create "$image")
  trap 'docker rm "$container" >/dev/null' EXIT
  mkdir -p bin
  docker cp "$container:/usr/local/bin/etcdctl" bin
fi

[[ $earlier_image ]] || require_owner "$image" # without an image, the first check could not read the record
upgrade=
[[ ${1-} != --upgrade ]] || { upgrade=yes; set --; }
change_project "$@"
