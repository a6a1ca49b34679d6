# The drills of drill.sh. Each says what a correct client sees, and passes its fault to with_fault.

only_a_delay='A correct client sees only a delay. It keeps its leases and its watches.'

drill_leader() {
  introduce "The leader's consensusd is killed." "$only_a_delay"
  choose_leader
  targets=$(running "${prefix}consensusd-$leader")
  with_fault "Killing the consensusd of m$leader" kill_targets await_new_leader
}

drill_partition() {
  introduce "The leader's consensusd is cut off from the network, so it goes silent." "$only_a_delay"
  choose_leader
  targets=$(running "${prefix}consensusd-$leader")
  with_fault "Cutting off the consensusd of m$leader" disconnect_target await_new_leader
}

# Any gateway may have the application's connection, so each is killed in turn.
drill_gateway() {
  introduce 'Each gateway is killed in turn.' "$only_a_delay"
  ! has_one_gateway || echo '  The cluster has only one gateway, so a spare one serves during this drill.'
  for targets in $gateways; do
    with_fault "Killing $(docker inspect --format '{{.Name}}' "$targets" | tr -d /)" kill_gateway
  done
}

drill_quorum() {
  local voters
  introduce 'So many members are killed that the others have no quorum.' \
    'A correct client sees its writes and linearizable reads fail, and retries them. A failed write may still be applied.' \
    'It keeps its watches. It gives up a lease that it cannot renew within its TTL.'
  await 'the cluster lists its members' list_members
  voters=$(records <<<"$awaited" | awk '$3 == "voter" { print $2 }' | sort -n)
  voters=$(head -n $((($(wc -l <<<"$voters") + 1) / 2)) <<<"$voters")
  targets=$(running $(services_in "$voters" consensusd))
  with_fault "Killing the consensusd of$(printf ' m%s' $voters)" kill_targets
}

drill_leases() {
  introduce 'The clients are disconnected. Meanwhile all leases end, and their keys are deleted.' \
    'A correct client stops the work that a lease protected. It then exits, or registers again under a new lease.'
  targets=$(running quartet)
  with_fault 'Killing the balancer' kill_targets change_unseen revoke-leases
}

drill_compaction() {
  introduce 'The clients are disconnected. Meanwhile the revision advances, and the whole history is compacted.' \
    'A correct client sees its watches fail with "required revision has been compacted".' \
    'It then exits, or lists its keys again and watches from the revision of that list.'
  targets=$(running quartet)
  with_fault 'Killing the balancer' kill_targets compact_unseen
}

introduce() { printf '\n%s\n' "Drill $name: $1"; printf '%s\n' "${@:2}"; }

# choose_leader sets "leader" to the number of the leader's member. It fails if the others could not elect a successor.
choose_leader() {
  await 'a member leads' leader_other_than 0
  leader=${awaited% *}
  report_leader
  quietly ask member ok-to-stop --strict --wait="${healthy_seconds}s" "m$leader"
}

# await_new_leader has a short limit, because the fault lasts until it returns.
await_new_leader() {
  WAIT_SECONDS=$healthy_seconds await 'another member leads' leader_other_than "$leader"
  report_leader
}

report_leader() { echo "  m${awaited% *} is the leader in term ${awaited#* }."; }

# leader_other_than NUMBER prints the number and the term of the leader, and fails unless that is another member.
leader_other_than() {
  ask compose-ask status | awk -v old="m$1" '
    $1 == "cluster" && $3 == "term" { term = $4 }
    $1 ~ /^m[0-9]+$/ && $1 != old && $3 == "leader" { found = substr($1, 2) }
    END { if (!found) exit 1; print found, term }'
}

kill_targets() { quietly docker kill $targets; }

disconnect_target() { quietly docker network disconnect "$(wanted_name "${prefix}daemons")" "$targets"; }

# kill_gateway first adds a spare to the only gateway. Without one, the clients could not renew their leases during the fault.
kill_gateway() {
  if has_one_gateway; then
    quietly compose up --detach $no_deps --no-recreate --scale "$gateway=2" "$gateway"
    started=$(spare_gateways)
    await 'the spare gateway is healthy' are_healthy $started
  fi
  kill_targets
}

has_one_gateway() { (($(wc -w <<<"$gateways") == 1)); }
spare_gateways() { containers "$gateway" | grep -vxF "$gateways" || true; }

# require_spare fails if the only gateway could not get a spare with the same settings.
require_spare() {
  has_one_gateway || return 0
  ! has_fixed_port "$gateways" || fail 'The drill "gateway" needs a second gateway, but the only one has a fixed host port. Nothing was changed.'
  [[ ! $(changed "$gateway") ]] ||
    fail 'The drill "gateway" starts a second gateway, but the settings or the image have changed since the first one started.' \
      "Nothing was changed. Apply the change with: $(start_command "$gateway")"
}

# change_unseen COMMAND runs a subcommand of compose-ask while the balancer is down. It uses the balancer's credentials.
change_unseen() {
  local output
  output=$(network_of=${gateways%%$'\n'*} ask_beside "$targets" compose-ask "$1" --endpoints="127.0.0.1:2379,$gateway:2379") || fail "$output"
  echo "  ${output##*$'\n'}"
}

# compact_unseen also restarts the gateways. A gateway keeps recent events in memory, from which it would serve a watcher that
# another gateway has handed over within the last minute.
compact_unseen() {
  change_unseen compact
  quietly docker restart -t 0 $gateways
}
