#!/usr/bin/env bash
# Brings the working directory's Compose project to its files and images. It starts a stopped cluster. In a running
# cluster, it restarts only what has changed, one member at a time. It keeps no state, so it can be repeated after an
# interruption. It must run with bash 3.2, which macOS has.
#
#   apply.sh [FLAG of Compose...] [-- ARGUMENT of "up"...]
#   apply.sh --upgrade [FLAG of Compose...]                   (see upgrade.sh)
set -euo pipefail
. "$(dirname "$0")/project.sh"
. "$(dirname "$0")/messages.sh"

# These select the cluster that "status" asks. The containers of "clients" have credentials, and "servers" serve the API.
select_split() { clients=(quartet); servers=("$gateway"); }
select_members() { clients=("$@"); servers=("$@"); }

# status prints the cluster's status. After a change of the password or of TLS, only a new container can obtain it.
status() {
  local id
  for id in $(running "${clients[@]}"); do docker exec "$id" quartet status 2>/dev/null && return; done
  compose run --rm -T --no-deps --entrypoint=/quartet "${clients[0]}" status --endpoints="$(printf '%s:2379\n' "${servers[@]}" | paste -sd, -)" 2>&1
}

# members_healthy takes the digits of members. They must also have applied all that the leader had committed before.
members_healthy() {
  local commit
  commit=$(status | awk '/^m[123] / && $3 == "leader" { print $4 }' | sort -n | tail -1)
  [[ $commit && $(status | awk -v commit="$commit" '$4 - $5 >= commit' | grep -c "^m[$1] .* healthy$") == "${#1}" ]]
}

# sort_members puts an unhealthy member first, and the leader last.
sort_members() {
  order=($(status | awk '/^m[123] / && !seen[$1]++ { print ($NF == "healthy") ($3 == "leader"), $4, $1 }' | sort -k1,1 -k2n | cut -dm -f2))
  ((${#order[@]} == 3))
}

# changed_in DIGIT KIND... prints the changed services of one member.
changed_in() { changed $(printf "$prefix%s-$1 " "${@:2}"); }

# roll STEP... restarts the changed services of one member at a time. A step lists the kinds of services that restart together.
roll() {
  local n step services
  [[ $(for n in 1 2 3; do changed_in "$n" $*; done) ]] || return 0
  await 'the cluster reports its members' sort_members
  for n in "${order[@]}"; do
    [[ $(changed_in "$n" $*) ]] || continue
    for step; do
      services=$(changed_in "$n" $step)
      [[ $services ]] || continue
      await "the members other than m$n are healthy" members_healthy "$(tr -d "$n" <<<123)"
      up Restarting $services
    done
    await 'all members are healthy' members_healthy 123
  done
}

update_compact() {
  select_members "${compact[@]}"
  # Members up to 0.6.0 are not on the network "peers", so a first round keeps the peer ports open on all networks.
  if [[ $(docker inspect --format '{{.Config.Entrypoint}}' $(running "${compact[@]}")) == *'[/quartet]'* ]]; then
    (export QUARTET_PEER_BIND=0.0.0.0; read_hashes; up Starting $(stopped "${compact[@]}"); roll member)
  fi
  up Starting $(stopped "${compact[@]}")
  roll member
}

# update_gateways lets the new gateways serve before the old ones stop.
update_gateways() {
  local old idle replicas
  up Starting $(stopped "$gateway")
  old=$(outdated "$gateway")
  replicas=$(service_config "$gateway" | sed -n 's/^ *replicas://p' | tr -dc 0-9)
  if [[ ! $old ]]; then
    (($(running "$gateway" | wc -l) == replicas)) || up Scaling "$gateway"
    return
  elif has_fixed_port $old; then
    up Restarting "$gateway"
    return
  fi
  echo 'Replacing the gateways.'
  idle=$(grep -vxF "$(running "$gateway")" <<<"$old") || true # "up" would start them with their old settings
  [[ ! $idle ]] || quietly docker rm --force $idle
  old=$(outdated "$gateway")
  quietly compose up --detach --no-deps --no-recreate --scale "$gateway=$(($(wc -w <<<"$old") + replicas))" "$gateway"
  started=$(containers "$gateway" | grep -vxF "$old")
  await 'the new gateways are healthy' are_healthy $started
  [[ ! $old ]] || quietly docker rm $(docker stop $old)
}

# update_split first starts what is down, which interrupts nothing. The gateways precede the members, which may replace
# the key that signs tokens.
update_split() {
  select_split
  up Starting $(stopped "${backend[@]}" quartet)
  update_gateways
  roll 'stored leased' consensusd
  up Restarting $(changed "${prefix}nats")
  # The last "up" starts a stopped backup if its profile is active. An upgrade and include.yml have no such step.
  [[ ! $(active "$backup") ]] || up Restarting $(changed "$backup")
  [[ ! $upgrade$prefix || ! $(containers "$backup") ]] || up Starting $(stopped "$backup")
}

await_status() { docker exec "$(running "${clients[0]}")" quartet status --wait="$1s"; }

# finish TITLE [SERVICE...] waits for the selected cluster, if it was started, and for the health checks of further services.
finish() {
  (($(active "${clients[@]}" | wc -l) == ${#clients[@]})) || return 0
  started=$(active "${servers[@]}" "${@:2}")
  await 'the containers pass their health checks' are_healthy $started
  if ! await_status "$explain_seconds" &>/dev/null; then
    started=$(containers "${backend[@]}")
    ! keeps_exiting || give_up 'the cluster is healthy'
    keep_waiting 'the cluster is healthy'
    quietly await_status "$WAIT_SECONDS"
  fi
  summarize "$1" "${servers[0]}" "${clients[@]}"
}

upgrade=
[[ ${1-} != --upgrade ]] || { upgrade=yes; shift; }
program=(docker compose)
docker compose version &>/dev/null || program=(docker-compose)
while (($#)) && [[ $1 != -- ]]; do program+=("$1"); shift; done
shift $(($# > 0))

config=$(compose --profile={,quartet-}{compact,single} config 2>/dev/null) || compose config --quiet
prefix=$(sed -n 's/^  quartet-gatewayd:$/quartet-/p' <<<"$config" | sort -u) # of include.yml
gateway=${prefix}gatewayd
single=${prefix}single
backup=${prefix}backup
compact=("$prefix"member-{1,2,3})
backend=("$prefix"{nats,{consensusd,stored,leased}-{1,2,3}})

quietly compose up --no-start "${prefix}certs" # "run" would start the old container, with its old host names
# "up" would hide the check's warnings, and may stop containers before it fails. The filter drops Compose's progress.
compose run --rm -T "${prefix}check" 2>&1 | sed -E '/^ *(Creating|Starting|Container|Network|Volume) /d'
project=$(docker inspect --format '{{index .Config.Labels "com.docker.compose.project"}}' $(compose ps --all --quiet "${prefix}certs" 2>/dev/null) | sort -u)
read_hashes
split_runs=$(running quartet "$gateway" "${backend[@]}")
compact_runs=$(running "${compact[@]}")
[[ ! $upgrade || $split_runs$compact_runs ]] || fail "The project $project runs no cluster of three members. Use \"make compose\"."
[[ ! $compact_runs ]] || quietly compose run --rm -T --no-deps "${prefix}check-members"

announce
[[ ! $compact_runs ]] || update_compact
[[ ! $split_runs ]] || update_split
if [[ $upgrade ]]; then
  started=$(containers "$gateway" "$backup")
  [[ ! $split_runs ]] || await 'the containers pass their health checks' are_healthy $started
  echo 'The cluster is upgraded.'
  ! will_restart quartet || echo 'The balancer is unchanged. "make compose" replaces it, which cuts its connections once.'
  exit
fi
! will_restart "$single" || { quietly compose run --rm -T --no-deps "${prefix}check-members" && up Restarting "$single"; }
# Docker cannot pass a published port to another container without closing it, so the balancer is last.
! will_restart quartet || up Replacing quartet

# "up" now restarts nothing that serves clients. It starts what is missing, and updates the remaining services.
# With include.yml, it leaves the application's own services alone.
[[ $# != 0 || ! $prefix ]] || set -- quartet-ready
[[ $split_runs ]] || echo 'Starting the containers.'
output=$(compose up --detach "$@" 2>&1) ||
  fail "$output" "The start failed. If no reason is shown above, run: ${program[*]} logs ${prefix}check-members ${prefix}probe"

select_members "$single"
finish 'The single member'
select_members "${compact[@]}"
finish 'The compact cluster'
select_split
finish 'The cluster' "$backup"
