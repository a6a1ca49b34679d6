# The step of up.sh and apply.sh that refuses a running cluster which is too old to be upgraded one container at a time.

# running_daemons prints the image, the ID and the service of one running gateway or member for each image. It omits the
# balancer, which works with any release, and which "make upgrade" keeps.
running_daemons() {
  local ids
  ids=$(docker ps --quiet --filter=label=com.docker.compose.{project="$project",oneoff=False})
  [[ $ids ]] || return 0
  docker inspect --format '{{.Image}} {{.Id}} {{index .Config.Labels "com.docker.compose.service"}}' $ids |
    awk -v daemons="^$prefix(gatewayd|single|(consensusd|stored|leased|member)-[0-9]+)\$" '$3 ~ daemons && !seen[$1]++'
}

# release_of IMAGE ID prints the release of a container, from the line of --version that every release has. A container that
# is paused or keeps exiting cannot run a command, so its image does. It prints nothing for a program that cannot start,
# because such a container must not block its own replacement.
release_of() {
  {
    docker exec "$2" /quartet --version || docker run --rm --network=none --cap-drop=ALL --entrypoint=/quartet "$1" --version || true
  } 2>/dev/null | sed -n 's/^Quartet Version: //p'
}

# require_recent_release fails if a running daemon is older than 0.9.0. The gateways are replaced first, and the new ones
# do not serve with members that are too old, so the daemons' own refusal would come too late.
require_recent_release() {
  local image id service release
  while read -r image id service; do
    [[ $id ]] || continue
    release=$(release_of "$image" "$id")
    [[ $release == 0.[0-8].* || $release == 0.9.0-* ]] || continue
    fail "The service $service runs Quartet $release. A running cluster can be upgraded only from 0.9.0 or later. Nothing was changed." \
      '- To upgrade with a pause, save a snapshot with "etcdctl snapshot save". Then stop the cluster with this command, which keeps its data:' \
      "    ${program[*]} --profile '*' down" \
      '  Then start the cluster as usual, for example with "make compose". The new version opens the same volumes.' \
      '- To upgrade while the cluster serves, check out 0.9.0 (commit 6cac1ed9) in this clone, and run "make compose".' \
      '  Then return to this version, and repeat the command.'
  done <<<"$(running_daemons)"
}
