# The steps of up.sh and apply.sh that refuse an old Compose, an old image, and a running cluster which is too old for a
# rolling upgrade.

compose_advice="Install the package that matches the source of your Docker:
- Ubuntu (docker.io): docker-compose-v2
- Docker's repository (docker-ce): docker-compose-plugin
- Debian (docker.io): docker-compose, which is Compose 2 from Debian 13 on"

# require_working_compose fails for Compose 1 with a daemon of Docker 26 or later. That daemon omits ContainerConfig from
# the description of an image, and Compose 1 reads the field after it has stopped the container that it replaces.
# The version of the API is no criterion, because Podman reports one too. Podman's own version is far below 26.
require_working_compose() {
  local daemon
  [[ $compose_release == 1.* ]] || return 0
  daemon=$(docker version --format '{{.Server.Version}}' 2>/dev/null) || return 0
  [[ $daemon =~ ^([0-9]+)\. ]] && ((BASH_REMATCH[1] >= 26)) || return 0
  fail "Compose $compose_release cannot replace a container on Docker $daemon, and would leave it stopped. Nothing was changed." \
    'You need Compose 2 or later.' "$compose_advice"
}

# running_daemons prints the image, the ID and the service of one running gateway or member for each image. It omits the
# balancer, which works with any release, and which "make upgrade" keeps.
running_daemons() {
  local ids
  ids=$(docker ps --quiet --filter=label=com.docker.compose.{project="$project",oneoff=False})
  [[ $ids ]] || return 0
  docker inspect --format '{{.Image}} {{.Id}} {{index .Config.Labels "com.docker.compose.service"}}' $ids |
    awk -v daemons="^$prefix(gatewayd|single|(consensusd|stored|leased|member)-[0-9]+)\$" '$3 ~ daemons && !seen[$1]++'
}

# release_of IMAGE [ID] prints the release of an image or of its container, from the line of --version that every release has.
# A container that is paused or keeps exiting cannot run a command, so its image does. It prints nothing for a program that
# cannot start, because such a container must not block its own replacement.
release_of() {
  {
    { [[ ${2-} ]] && docker exec "$2" /quartet --version; } ||
      docker run --rm --network=none --cap-drop=ALL --entrypoint=/quartet "$1" --version || true
  } 2>/dev/null | sed -n 's/^Quartet Version: //p'
}

# require_current_image IMAGE fails if the user's own image lacks the commands that these scripts run.
require_current_image() {
  local release
  release=$(release_of "$1")
  [[ $release != 0.?.* ]] || fail "Your image $1 has Quartet $release, which is older than this clone. Nothing was changed." \
    "Pull or build that image again. If it has no additions, such as an engine, run: deploy/docker/build.sh $1"
}

# start_command SERVICE prints the command that starts the cluster of a service. Each cluster has its own volumes.
start_command() {
  case $1 in
  quartet-*) echo "the clone's deploy/docker/build.sh, and then its apply.sh in your project's directory" ;; # with include.yml
  member-*) echo "make compose ARGS='member-1 member-2 member-3'" ;;
  single) echo 'make compose ARGS=single' ;;
  *) echo 'make compose' ;;
  esac
}

# require_recent_release fails if a running daemon is older than 0.10.0. The gateways are replaced first, and the new ones
# do not serve with members that are too old, so the daemons' own refusal would come too late.
require_recent_release() {
  local image id service release
  while read -r image id service; do
    [[ $id ]] || continue
    release=$(release_of "$image" "$id")
    [[ $release == 0.?.* || $release == 0.10.0-* ]] || continue
    fail "The service $service runs Quartet $release. A running cluster can be upgraded only from 0.10.0 or later. Nothing was changed." \
      '- To upgrade with a pause, run "etcdctl --endpoints=ADDRESS snapshot save FILE" on this cluster.' \
      '  Then stop the cluster with this command, which keeps its data:' \
      "    ${program[*]} --profile '*' down" \
      "  Then start the same services again, for example with: $(start_command "$service")" \
      "- To upgrade while the cluster serves, check out 0.10.0 (commit 32b2db73) in this clone, and run: $(start_command "$service")" \
      '  Then return to this version, and repeat the command.'
  done <<<"$(running_daemons)"
}
