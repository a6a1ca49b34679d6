#!/usr/bin/env bash
# Gives the running clusters of the working directory's Compose project their new image and flags, while they serve.
# It keeps no state, so it can be repeated after an interruption. The arguments go to Compose, such as --env-file FILE.
set -euo pipefail
: "${WAIT_SECONDS:=600}"
program=(docker compose "$@")
docker compose version &>/dev/null || program=(docker-compose "$@")
compose() { "${program[@]}" "$@" </dev/null; }
up() { compose up --detach --no-deps "$@"; }
fail() { printf '%s\n' "$@" >&2; exit 1; }
containers() { docker ps --quiet --filter=label=com.docker.compose.{project="$project",service="$1",oneoff=False} "${@:2}"; }
running() { for service; do containers "$service"; done; }
ready() { [[ $(docker inspect --format '{{.State.Health.Status}}' "$@" | sort -u) == healthy ]]; }
status() { for id in $(running "${endpoints[@]}"); do docker exec "$id" quartet status && break; done 2>&1; }
await() {
  local end=$((SECONDS + WAIT_SECONDS))
  echo "Waiting until $1."
  until "${@:2}"; do
    ((SECONDS < end)) || fail "$(status)" "Gave up waiting until $1. Check Compose's logs, start any stopped daemon, and repeat the command."
    sleep 1
  done
}
# healthy takes the digits of members. They must also have applied all that the leader had committed before.
healthy() {
  commit=$(status | awk '/^m[123] / && $3 == "leader" { print $4 }' | sort -n | tail -1)
  [[ $commit && $(status | awk -v commit="$commit" '$4 - $5 >= commit' | grep -c "^m[$1] .* healthy$") == "${#1}" ]]
}
# An unhealthy member, which an interruption may have left, comes first. The leader comes last.
sort_members() {
  order=($(status | awk '/^m[123] / && !seen[$1]++ { print ($NF == "healthy") ($3 == "leader"), $4, $1 }' | sort -k1,1 -k2n | cut -dm -f2))
  ((${#order[@]} == 3))
}
roll() {
  await 'the cluster reports its members' sort_members
  for n in "${order[@]}"; do
    for daemons; do
      await "the members other than m$n are healthy" healthy "$(tr -d "$n" <<<123)"
      up $(printf "$prefix%s-$n " $daemons)
    done
    await 'all members are healthy' healthy 123
  done
}

prefix=$(compose config --services | sed -n 's/^quartet-gatewayd$/quartet-/p') # of include.yml
compose up --no-start "${prefix}certs" # "run" would start the old container, with its old host names
compose run --rm -T "${prefix}check"
project=$(docker inspect --format '{{index .Config.Labels "com.docker.compose.project"}}' $(compose ps --all --quiet "${prefix}certs") | sort -u)
endpoints=("$prefix"member-{1,2,3})
compact=$(running "${endpoints[@]}")
[[ $compact$(running quartet) ]] || fail "The project $project runs no cluster of three members. Use Compose's \"up\"."
if [[ $compact ]]; then
  compose run --rm -T --no-deps "${prefix}check-members"
  # Members up to 0.6.0 are not on the network "peers", so a first round keeps the peer ports open on all networks.
  [[ $(docker inspect --format '{{.Config.Entrypoint}}' $compact) != *'[/quartet]'* ]] || QUARTET_PEER_BIND=0.0.0.0 roll member
  roll member
  echo 'The compact members are upgraded.'
fi
[[ $(running quartet) ]] || exit 0

# The new gateways serve before the old ones stop. They precede the members, which may replace the key that signs tokens.
endpoints=(quartet)
status || true # shows a wrong password before the first wait
failed=$(containers "${prefix}gatewayd" --all --filter=status={created,exited,restarting}) # "up" would keep their old settings
[[ ! $failed ]] || docker rm --force $failed
old=$(containers "${prefix}gatewayd" --all)
replicas=$(compose config | sed -n "/^  ${prefix}gatewayd:$/,/ replicas:/s/.* replicas://p" | tr -dc 0-9)
up --no-recreate --scale "${prefix}gatewayd=$(($(wc -w <<<"$old") + replicas))" "${prefix}gatewayd"
await 'the new gateways are healthy' ready $(containers "${prefix}gatewayd" --all | grep -vxF "$old")
[[ ! $old ]] || docker rm $(docker stop $old)
roll 'stored leased' consensusd
up "${prefix}nats"
if [[ $(containers "${prefix}backup" --all) ]]; then
  up "${prefix}backup"
  await 'the backup is healthy' ready $(containers "${prefix}backup" --all)
fi
status || true # shows the releases
# Docker cannot pass a published port to another container without closing it.
echo 'The cluster is upgraded. The balancer keeps its image until the next "up", which cuts its connections once.'
