# The steps of apply.sh that restart the members one at a time. "quartet member" decides when, and in which order.

# These select the cluster to ask. The containers of "clients" have credentials, and "servers" serve the API.
select_split() { clients=(quartet); servers=("$gateway"); }
select_members() { clients=("$@"); servers=("$@"); }

# ask ARGUMENT... runs a client command of the new image, because a running container may have an older release. It borrows
# the credentials of a container that reaches the cluster. After a change of the password or of TLS, only the new ones work.
ask() {
  local id endpoints
  endpoints=$(printf '%s:2379\n' "${servers[@]}" | paste -sd, -)
  for id in $(running "${clients[@]}"); do
    docker exec "$id" quartet status &>/dev/null || continue
    environment_of "$id" | grep -E '^QUARTET_(USER|CACERT|CERT|KEY)=' |
      docker run --rm --env-file=/dev/stdin --volumes-from="$id:ro" --network="container:$id" --cap-drop=ALL \
        --entrypoint=/quartet "$new_image" "$@" --endpoints="127.0.0.1:2379,$endpoints" 2>&1
    return
  done
  run_once --no-deps --entrypoint=/quartet "${clients[0]}" "$@" --endpoints="$endpoints"
}

is_login_refused() { [[ $1 == *'user name is empty'* || $1 == *'authentication failed'* ]]; }

# require_login KIND... fails before any change if members must restart, but nobody could ask whether they are healthy.
require_login() {
  local output
  [[ $(changed_in "$numbers" "$@") ]] || return 0
  output=$(ask status) || ! is_login_refused "$output" || fail "$output" "$login_advice"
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
