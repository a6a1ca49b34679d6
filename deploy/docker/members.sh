# The steps of apply.sh that restart the members one at a time. "quartet member" decides when, and in which order.

# The exit statuses of "quartet compose-ask", which deploy/cli/compose_ask.go defines.
exit_login_refused=3
exit_not_a_member=4
exit_degraded=5
exit_waiting=6

# These select the cluster to ask. The containers of "clients" have credentials, and "servers" serve the API.
select_split() { clients=(quartet); servers=("$gateway"); }
select_members() { clients=("$@"); servers=("$@"); }

# ask_beside ID ARGUMENT... runs a client command with the credentials of a container, in the network of that container or
# of "network_of". If the container has an older image, which may lack the command, it uses a container of the new image.
ask_beside() {
  if [[ ! ${network_of-} ]] && has_current_image "$1" "$new_image"; then
    # An override file may give the container other endpoints, which would redirect or stop a command without --endpoints.
    docker exec --env={QUARTET,ETCDCTL}_ENDPOINTS= "$1" /quartet "${@:2}" 2>&1
    return
  fi
  environment_of "$1" | grep -E '^QUARTET_(USER|CACERT|CERT|KEY)=' |
    docker run --rm --env-file=/dev/stdin --volumes-from="$1:ro" --network="container:${network_of:-$1}" --cap-drop=ALL \
      --entrypoint=/quartet "$new_image" "${@:2}" 2>&1
}

# ask ARGUMENT... runs a client command beside a container that reaches the selected cluster. If none does, it uses the
# project's new credentials, because only those work after a change of the password or of TLS.
ask() {
  local id endpoints
  endpoints=$(printf '%s:2379\n' "${servers[@]}" | paste -sd, -)
  for id in $(running "${clients[@]}"); do
    docker exec "$id" quartet status &>/dev/null || continue
    ask_beside "$id" "$@" --endpoints="127.0.0.1:2379,$endpoints"
    return
  done
  run_once --no-deps --entrypoint=/quartet "${clients[0]}" "$@" --endpoints="$endpoints"
}

# accept STATUS COMMAND... runs a command, and takes that exit status for a success too.
accept() { "${@:2}" || (($? == $1)); }

# require_login KIND... fails if members must restart, but neither the old nor the new credentials can ask for their health.
require_login() {
  local output
  [[ $(changed_in "$numbers" "$@") ]] || return 0
  output=$(ask compose-ask status) || (($? != exit_login_refused)) || fail "$output" "$login_advice"
}

await_members() { await 'all members are healthy' ask member ok-to-stop --strict --wait=5s; }

# services_in NUMBERS KIND... prints the names of some members' services, and changed_in only the changed ones.
services_in() { for n in $1; do printf "$prefix%s-$n " "${@:2}"; done; }
changed_in() { changed $(services_in "$@"); }

# would_restart_members succeeds if a plain "up" would replace a container of a running cluster's members.
would_restart_members() {
  local services
  services=$(printf '%s|' ${split_runs:+"${backend[@]}"} ${compact_runs:+"${compact[@]}"})
  [[ $(dry_run) =~ [-_](${services%|})[-_]1\ +Recreate ]]
}

# roll STEP... restarts the changed services of one member at a time. A step lists the kinds of services that restart together.
roll() {
  local n step services
  [[ $(changed_in "$numbers" $*) ]] || return 0
  await 'the cluster reports its members' ask member restart-order --wait=5s
  # The order may name a member that is not in the project's files, and may lack one that is.
  for n in $(sed -n 's/^m//p' <<<"$awaited" | grep -xF "$numbers") $numbers; do
    for step; do
      services=$(changed_in "$n" $step)
      [[ $services ]] || continue
      await "m$n may stop" ask member ok-to-stop --strict --wait=5s "m$n"
      up Restarting $services
    done
  done
  await_members
}
