#!/usr/bin/env bash
# Shows an application the failures of its cluster. It causes each fault in the working directory's Compose project, holds
# it for HOLD_SECONDS, heals it, and waits until the cluster is healthy. It must run with bash 3.2, which macOS has.
#
#   drill.sh [NAME...] [FLAG of Compose...]
#
# The exit status is 0 if the cluster has recovered from every fault, 130 after an interruption, and otherwise 1.
set -euo pipefail
scripts=$(dirname "$0")
for part in project owner release open networks repair members resize messages drills; do . "$scripts/$part.sh"; done

: "${HOLD_SECONDS:=10}"
# The cluster gets this long to become healthy before the first drill, and to elect a leader during a fault.
healthy_seconds=60

# with_fault TEXT CAUSE [COMMAND...] calls the function CAUSE, which breaks the containers in "targets", and runs COMMAND
# during the fault. The healing follows on every path. This shell only waits in between: it must not fail on a closed
# terminal, and Bash 5.2 cannot run a trap while it parses a command substitution.
with_fault() {
  local failed= signaled= holder=
  [[ $targets ]] || fail "The drill $name needs a container that does not run in the project $project. Nothing was changed."
  echo "  $1 for $HOLD_SECONDS s."
  trap 'signaled=yes; end_hold' INT TERM HUP
  run_shielded "$2" || failed=yes
  if [[ ! $failed$signaled ]]; then
    start_job hold "${@:3}"
    holder=$job
    wait "$holder" || failed=yes
    end_hold
  fi
  (echo '  Healing.') || true
  run_shielded quietly heal || fail "The healing failed. Repair the cluster with: $(start_command "$gateway")"
  trap - INT TERM HUP
  await_recovery
  [[ ! $signaled ]] || exit 130
  [[ ! $failed ]] || fail "The drill $name has failed."
}

# start_job COMMAND... runs a command in a process group of its own, which Ctrl-C does not reach, and sets "job".
start_job() {
  set -m
  "$@" </dev/null &
  job=$!
  set +m
}

# run_shielded COMMAND... lets a command finish in spite of signals. Docker would complete an interrupted request, perhaps
# after the healing.
run_shielded() {
  start_job "$@"
  while kill -0 "$job" 2>/dev/null; do wait "$job" || true; done
  wait "$job"
}

hold() {
  sleep "$HOLD_SECONDS" &
  "$@"
  wait
}

end_hold() { [[ ! $holder ]] || kill -- "-$holder" 2>/dev/null || true; }

# heal restores the containers in "targets". A spare gateway leaves only after the original serves again.
heal() {
  repair $(services_in "$numbers" consensusd)
  quietly docker start $targets
  [[ $(spare_gateways) ]] || return 0
  await 'the gateway is healthy' are_healthy $gateways
  remove $(spare_gateways)
}

# await_recovery requires the verdict Healthy only if the cluster had it before. A finding such as a full disk outlasts a drill.
await_recovery() {
  started=$targets
  await 'the containers pass their health checks' are_healthy $gateways $(containers quartet)
  await_members
  if [[ $was_healthy ]]; then
    await 'the cluster is healthy' ask compose-ask status --wait=5s
    echo '  The cluster is healthy.'
  else
    echo '  All members are healthy.'
  fi
}

# require_healthy_cluster fails unless the balancer, all gateways and all voters serve. Any other fault would add to the drill's.
require_healthy_cluster() {
  local output
  [[ $gateways && $(running quartet) ]] ||
    fail "The Compose project $project has no running gateway and balancer. Start them with: $(start_command "$gateway")" \
      "If your application includes Quartet, run this in the application's directory: make -f quartet/Makefile drill"
  [[ ! $(spare_gateways) ]] || fail "A gateway is not running. Nothing was changed. Repair the cluster with: $(start_command "$gateway")"
  require_current_image "$new_image"
  output=$(ask member ok-to-stop --strict --wait="${healthy_seconds}s") ||
    fail "$output" "A drill needs healthy members. Nothing was changed. Repair the cluster with: $(start_command "$gateway")"
}

names=()
while (($#)) && [[ $1 != -* ]]; do
  declare -F "drill_$1" >/dev/null || fail "There is no drill \"$1\". The drills are leader, partition, gateway, quorum, leases and compaction."
  names+=("$1")
  shift
done
((${#names[@]})) || names=(leader partition gateway)
[[ $HOLD_SECONDS =~ ^[0-9]{1,5}$ ]] || fail "HOLD_SECONDS=$HOLD_SECONDS: use a number of seconds from 0 to 99999, such as 30."

echo 'Checking the cluster.'
open_project "$@"
require_owner "$new_image"
read_hashes
select_split
gateways=$(running "$gateway")
require_healthy_cluster
[[ " ${names[*]} " != *' gateway '* ]] || require_spare
was_healthy=yes
ask compose-ask status --wait=0 >/dev/null || was_healthy=
for name in "${names[@]}"; do "drill_$name"; done
printf '\n%s\n' "The cluster has recovered from: ${names[*]}."
