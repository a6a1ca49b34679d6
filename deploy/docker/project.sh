# Functions that examine and change the containers of a Compose project. open.sh sets their variables: "program"
# (Compose with its flags), "compose_release", "project", "prefix", "no_deps" and "config" (the output of "compose config").

: "${WAIT_SECONDS:=600}"
# A wait that takes this long explains itself once.
explain_seconds=20
# A container that Docker has restarted this often is taken as unable to start.
restarts_max=6
# The scripts read Compose's progress, and remove a member's containers only after it has left. The shell overrides .env.
export COMPOSE_PROGRESS=plain COMPOSE_ANSI=never COMPOSE_STATUS_STDOUT=false COMPOSE_REMOVE_ORPHANS=false

fail() { printf '%s\n' "$@" >&2; exit 1; }
compose() { "${program[@]}" "$@" </dev/null; }

# quietly shows the output of a command only if the command fails.
quietly() {
  local output
  output=$("$@" 2>&1) || fail "$output"
}

# run_once ARGUMENT... runs a temporary container. The filter drops Compose's progress, its report of the exit status, and
# its advice to delete the containers of members that are about to leave.
run_once() { compose run --rm -T "$@" 2>&1 | sed -E '/^ *(Creating|Starting|Container|Network|Volume) /d; /^(ERROR: )?[0-9]+$/d; /Found orphan/d'; }

# service_config SERVICE prints the service's part of the configuration.
service_config() { sed -n "/^  $1:\$/,/^  [^ ]/p" <<<"$config"; }

# read_hashes notes what a current container has: the hash of its service's settings, and the ID of the new image.
read_hashes() {
  hashes=$(compose --profile="$prefix"{compact,single,backup} config --hash='*' 2>/dev/null)
  new_image_id=$(image_id "$new_image") || true
}

image_id() { docker image inspect --format '{{.Id}}' "$1" 2>/dev/null; }

# volumes prints the key and the name of each volume of the project.
volumes() { docker volume ls --filter=label=com.docker.compose.project="$project" --format '{{.Label "com.docker.compose.volume"}} {{.Name}}'; }

# describe SERVICE... prints a line for each container of the services: its ID, service, state, hash of settings and image.
describe() {
  docker ps --all --no-trunc --filter=label=com.docker.compose.{project="$project",oneoff=False} --format \
    '{{.ID}} {{.Label "com.docker.compose.service"}} {{.State}} {{.Label "com.docker.compose.config-hash"}} {{.Image}}' |
    awk -v services=" $(printf '%s ' "$@")" 'index(services, " " $2 " ")'
}

# list SERVICE... prints the ID, the service and the state of each container of the services.
list() { describe "$@" | cut -d' ' -f1-3; }

# has_current_image ID NAME succeeds if a container has the image to which the name now belongs. After the name has moved
# to another image, Docker shows an ID in its place, but Podman still shows the name.
has_current_image() {
  local used current=$new_image_id
  [[ $2 != sha256:* ]] || return 1
  used=$(docker inspect --format '{{.Image}}' "$1" 2>/dev/null) || return 0 # the container is gone
  [[ $2 == "$new_image" ]] || current=$(image_id "$2") || return 1
  [[ ${used#sha256:} == "${current#sha256:}" ]]
}

# list_outdated SERVICE... prints the ID and the service of each container that "up" would replace.
list_outdated() {
  local id service hash image
  describe "$@" | while read -r id service _ hash image; do
    [[ $hashes == *"$service $hash"* ]] && has_current_image "$id" "$image" || echo "$id $service"
  done
}

# These print IDs of the containers of the given services. A container that waits for its next restart is active, but not running.
containers() { list "$@" | cut -d' ' -f1; }
running() { list "$@" | awk '$3 == "running" || $3 == "paused" { print $1 }'; }
active() { list "$@" | awk '$3 == "running" || $3 == "restarting" { print $1 }'; }
outdated() { list_outdated "$@" | cut -d' ' -f1; }

# These print those of the given services that have an outdated container, or no running one.
changed() { list_outdated "$@" | cut -d' ' -f2 | sort -ur; }
stopped() { printf '%s\n' "$@" | grep -vxF "$(list "$@" | awk '$3 == "running" || $3 == "paused" { print $2 }')" || true; }

# up VERB [SERVICE...] starts the services with their new settings, and notes their containers for await. It replaces no
# container of another service.
up() {
  (($# > 1)) || return 0
  echo "$*."
  [[ $no_deps ]] || remove $(outdated "${@:2}")
  quietly compose up --detach "${no_deps:---no-recreate}" "${@:2}"
  started=$(containers "${@:2}")
}

# dry_run prints what a plain "up" would do. Compose 1.29 has no such flag.
dry_run() { [[ $compose_release == 1.* ]] || compose ${compact_runs:+--profile="${prefix}compact"} --dry-run up --no-start 2>&1 || true; }

# are_healthy ID... succeeds if the containers run, and pass Docker's health check.
are_healthy() { [[ $(docker inspect --format '{{.State.Status}} {{.State.Health.Status}}' "$@" 2>&1 | sort -u) == 'running healthy' ]]; }

# remove [ID...] stops and deletes containers.
remove() { (($# == 0)) || quietly docker rm $(docker stop "$@"); }

environment_of() { docker inspect --format '{{range .Config.Env}}{{println .}}{{end}}' "$1"; }

# nonempty reads variables, as in an environment or a Compose file, and prints the names of those that a daemon takes as set.
nonempty() { sed -nE "/^ *[A-Z0-9_]+(=|: \"\"|: '')\$/d; s/^ *([A-Z0-9_]+)[=:].*/\1/p"; }

# has_fixed_port ID... succeeds if a second container of the same service could not publish its ports.
has_fixed_port() { [[ $(docker inspect --format '{{range .HostConfig.PortBindings}}{{range .}}{{.HostPort}}{{end}}{{end}}' "$@") == *[1-9]* ]]; }

# keeps_exiting succeeds if one of the containers in "started" is unable to start.
keeps_exiting() {
  local restarts
  restarts=$(docker inspect --format '{{if .State.Restarting}}{{.RestartCount}}{{end}}' ${started-} 2>/dev/null | sort -n | tail -1) || true
  ((${restarts:-0} >= restarts_max))
}

# await WHAT COMMAND... repeats a command until it succeeds. "awaited" has the command's latest output.
await() {
  local began=$SECONDS explained=
  until awaited=$("${@:2}"); do
    if ((SECONDS - began >= WAIT_SECONDS)) || keeps_exiting; then
      give_up "$1"
    elif ((SECONDS - began >= explain_seconds)) && [[ ! $explained ]]; then
      explained=yes
      keep_waiting "$1"
    fi
    sleep 1
  done
}
