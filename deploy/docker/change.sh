# The main step of apply.sh and up.sh, which brings an open project to its files and images.
for part in project owner release open networks repair members resize gateways messages; do . "$scripts/$part.sh"; done

# change_project [ARGUMENT of "up"...] starts or changes the cluster. With "upgrade", it keeps the balancer, and omits the last "up".
change_project() {
  require_restore
  recovery_advice="If several members need the new settings to recover, restart them together: ${program[*]} up --detach"
  replicas=$(sed -n "s/.*--scale[= ]$gateway=\([0-9]*\).*/\1/p" <<<"$*")
  replicas=${replicas:-$(service_config "$gateway" | sed -n 's/^ *replicas://p' | tr -dc 0-9)}

  split_runs=$(running quartet "$gateway" "${backend[@]}")
  compact_runs=$(running "${compact[@]}")
  earlier_networks=$(recorded "$new_image" networks)
  # A recent Compose stops all containers of a network even for a change without effect, such as a default that is spelled out.
  changes=$(network_changes; [[ ! $split_runs$compact_runs ]] || dry_run | grep 'Network .* Removing') || true
  [[ ! $changes ]] || fail "$changes" 'A network has changed, which needs a stopped cluster. Nothing was changed.' \
    "Run this, which keeps the data, and repeat the command: ${program[*]} --profile '*' down --remove-orphans"
  remove_renamed_networks

  quietly compose up --no-start "${prefix}certs" # "run" would start the old container, with its old host names
  # "up" would hide the warnings of the check, and may stop containers before it fails.
  run_once -e "CLUSTER_OWNER=$owner" -e "CLUSTER_NETWORKS=$(wanted_networks)" -e "CLUSTER_COMPOSE=${program[*]}" "${prefix}check"
  read_hashes
  [[ ! $upgrade || $split_runs$compact_runs ]] || fail "The project $project runs no cluster of three or more members. Use \"make compose\"."
  [[ ! $compact_runs ]] || quietly run_once --no-deps "${prefix}check-members"

  # The trap belongs to a shell that only waits. Bash 5.2 cannot run a trap while it parses a command substitution.
  trap interrupted INT
  (
    announce
    repair quartet "$gateway" "${backend[@]}" "${compact[@]}" "$single" "$backup" "$prefix"{ready,prometheus,grafana}
    # Some versions of Compose 2 replace all services that depend on a replaced one, so the last "up" must find the checks current.
    for service in "$prefix"check{,-members}; do quietly up Updating $(changed "$service"); done
    [[ ! $compact_runs ]] || update_compact
    [[ ! $split_runs ]] || update_split
    if [[ $upgrade ]]; then
      started=$(containers "$gateway" "$backup")
      [[ ! $split_runs ]] || await 'the containers pass their health checks' are_healthy $started
      echo 'The cluster is upgraded.'
      ! will_restart quartet || echo 'The balancer is unchanged. "make compose" replaces it, which cuts its connections once.'
      exit
    fi
    ! will_restart "$single" || { quietly run_once --no-deps "${prefix}check-members" && up Restarting "$single"; }
    # Docker cannot pass a published port to another container without closing it, so the balancer is last.
    ! will_restart quartet || (up Replacing quartet) ||
      fail 'The balancer is down, so clients cannot connect. Remove the cause, and repeat the command.'

    # "up" now restarts nothing that serves clients. It starts what is missing, and updates the remaining services.
    # With include.yml, it leaves the application's own services alone.
    [[ $# != 0 || ! $prefix ]] || set -- quartet-ready
    [[ $split_runs$compact_runs ]] || echo 'Starting the containers.'
    if [[ $split_runs$compact_runs && $* != *-recreate* ]] && would_restart_members; then
      echo 'Note: Compose would now restart members together. This command prevents that, so other services may keep their old settings.'
      set -- --no-recreate "$@"
    fi
    if ! output=$(compose up --detach "$@" 2>&1); then
      [[ $(volumes) != *consensus-4* ]] || output+=$'\n\n'$(select_split && explain)
      fail "$output" "The start failed. If no reason is shown above, run: ${program[*]} logs ${prefix}check-members ${prefix}probe"
    fi

    select_members "$single"
    finish 'The single member'
    select_members "${compact[@]}"
    finish 'The compact cluster'
    select_split
    [[ $split_runs || ! $(running quartet) ]] || resize
    finish 'The cluster' "$backup"
  )
}

update_compact() {
  select_members "${compact[@]}"
  require_login member
  up Starting $(stopped "${compact[@]}")
  roll member
}

# update_split first starts what is down, which interrupts nothing. The gateways precede the members, which may replace
# the key that signs tokens. If the election timeout was deleted, the gateways follow the members instead. Members leave
# before the others restart, because a restart waits for all voters.
update_split() {
  select_split
  prepare_new_members
  up Starting $(stopped "${backend[@]}" quartet)
  require_login stored leased consensusd
  # A gateway without an election timeout copies that of the members when it starts, so it must start after they have restarted.
  lose _ELECTION_TIMEOUT || update_gateways
  resize
  roll 'stored leased' consensusd
  update_gateways
  up Restarting $(changed "${prefix}nats")
  [[ ! $(changed "$backup") ]] || update_backup
  # The last "up" starts a stopped backup if its profile is active. An upgrade and include.yml have no such step.
  [[ ! $upgrade$prefix || ! $(containers "$backup") ]] || up Starting $(stopped "$backup")
}

# update_backup stops the backup first, because it would remove files while they are copied out of its previous volume.
update_backup() {
  local id
  id=$(active "$backup")
  [[ ! $id ]] || quietly docker stop "$id"
  quietly run_once --no-deps "$backup-dir"
  [[ ! $id ]] || up Restarting "$backup"
}

await_status() { ask_beside "$(running "${clients[0]}")" compose-ask status --wait="${explain_seconds}s"; }

# finish TITLE [SERVICE...] waits for the selected cluster, if it was started, and for the health checks of further services.
# Once all members are healthy, a finding such as a nearly full disk will not go away by itself, so it ends the wait.
finish() {
  local output code=0 verdict=healthy
  (($(active "${clients[@]}" | wc -l) == ${#clients[@]})) || return 0
  started=$(active "${servers[@]}" "${@:2}")
  await 'the containers pass their health checks' are_healthy $started
  output=$(await_status) || code=$?
  if ((code != 0 && code != exit_login_refused)); then
    started=$(containers "${backend[@]}")
    ! keeps_exiting || give_up 'the cluster is healthy'
    [[ ${clients[0]} == "$single" ]] || await_members
    code=0
    output=$(await_status) || code=$?
  fi
  if ((code == exit_login_refused)); then
    [[ $(service_config "${servers[0]}" | protections) != *ROOT_PASSWORD* ]] || fail "$output" "$login_advice"
    verdict='running, but its status is unknown'
    printf '\n%s\n' "Auth is enabled. $login_advice"
  elif ((code == exit_degraded)); then
    verdict=degraded
    printf '\n%s\n' "$output"
  elif ((code != 0)); then
    fail "$output"
  fi
  summarize "$1" "$verdict" "${servers[0]}" "${clients[@]}"
}
