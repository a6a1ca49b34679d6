# The step of apply.sh that gives the default cluster the members of the project's files. It deletes no volume.

# resize removes the members whose services are gone, and then their containers. It waits until the other members vote.
resize() {
  local listed id n
  await 'the cluster lists its members' list_members
  listed=$awaited
  ! is_login_refused "$listed" || return 0
  while read -r id n; do
    [[ $id && ! $(service_config "${prefix}consensusd-$n") ]] || continue
    await "m$n may leave" ask member ok-to-stop --wait=5s "$id"
    echo "Removing m$n from the cluster. Its volumes stay."
    await "m$n has left" has_left "$id"
  done <<<"$(sed -nE "s|^([0-9a-f]+) .* https://${prefix}consensusd-([0-9]+):2480( .*)?\$|\1 \2|p" <<<"$listed")"
  remove $(surplus_containers)
  for n in $numbers; do
    ! votes "$n" "$listed" || continue
    echo "Waiting until m$n has caught up, and votes."
    # A removed member returns only in a new container.
    if [[ $(list "${prefix}consensusd-$n") != *' running'* ]]; then
      remove $(containers "${prefix}consensusd-$n")
      up Starting "${prefix}consensusd-$n"
    fi
    await "m$n votes" votes "$n"
  done
}

list_members() {
  local output
  output=$(ask member list) || is_login_refused "$output" || { echo "$output"; return 1; }
  echo "$output"
}

# votes NUMBER [LIST] succeeds if the member is a voter that has started.
votes() { [[ ${2-$(ask member list)} =~ \ voter\ +https://${prefix}consensusd-$1: ]]; }

# has_left ID removes a member. The removal may have succeeded although its response was lost.
has_left() {
  local output
  output=$(ask member remove "$1") || [[ $output == *"member $1 not found"* ]] || { echo "$output"; return 1; }
}

# surplus_containers prints the IDs of the members' containers whose services are not in the project's files.
surplus_containers() {
  local service
  for service in $(docker ps --all --filter=label=com.docker.compose.project="$project" --format '{{.Label "com.docker.compose.service"}}'); do
    [[ ! $service =~ ^$prefix(consensusd|stored|leased)-[0-9]+$ || $(service_config "$service") ]] || containers "$service"
  done
}
