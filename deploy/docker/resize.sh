# The steps of apply.sh that give the default cluster the members of the project's files. They delete no data.

# prepare_new_members empties the members that are about to join. Their volumes may have the log of a former member, or of
# a deleted cluster with the same ID, for which the running members would stop. Without a list, it changes nothing.
prepare_new_members() {
  local listed n
  [[ $(added_numbers) ]] && listed=$(ask member list) || return 0
  for n in $(added_numbers); do
    is_member "$n" "$listed" || set_aside "$n"
  done
}

# resize removes the members whose services are gone, and then their containers. It waits until the added members vote.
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
    listed=$(sed "/^$id /d" <<<"$listed")
  done <<<"$(sed -nE "s|^([0-9a-f]+) .* https://${prefix}consensusd-([0-9]+):2480( .*)?\$|\1 \2|p" <<<"$listed")"
  for n in $(volumes | sed -nE "s/^${prefix}consensus-([0-9]+) .*/\1/p"); do
    [[ $(service_config "${prefix}consensusd-$n") ]] || is_member "$n" "$listed" || set_aside "$n"
  done
  for n in $(added_numbers); do
    [[ ! $listed =~ \ m$n\ +voter ]] || continue
    echo "Waiting until m$n has caught up, and votes."
    await "m$n votes" votes "$n"
  done
}

# is_member NUMBER LIST succeeds if the output of "member list" has the member's name or its host.
is_member() { [[ $2 == *" m$1 "* || $2 == *"//${prefix}consensusd-$1:"* ]]; }

# added_numbers prints the numbers of the members that a second file has added to the first three.
added_numbers() { sed 1,3d <<<"$numbers"; }

# set_aside NUMBER removes the containers of a member that is not in the cluster, and moves its data to a subdirectory.
set_aside() {
  local volume
  remove $(containers $(services_in "$1" consensusd stored leased))
  for volume in $(volumes | sed -nE "s/^$prefix(consensus|store)-$1 //p"); do
    quietly docker run --rm --network=none --cap-drop=ALL --user=65532:65532 --volume="$volume:/data" \
      --entrypoint=/quartet "$new_image" compose-set-aside /data
  done
}

list_members() {
  local output
  output=$(ask member list) || is_login_refused "$output" || { echo "$output"; return 1; }
  echo "$output"
}

# votes NUMBER succeeds if the member is a voter. Otherwise it prints the end of the member's log.
votes() {
  [[ ! $(ask member list) =~ \ m$1\ +voter ]] || return 0
  docker logs --tail 3 $(containers "${prefix}consensusd-$1") 2>&1
  return 1
}

# has_left ID removes a member. The removal may have succeeded although its response was lost.
has_left() {
  local output
  output=$(ask member remove "$1") || [[ $output == *"member $1 not found"* ]] || { echo "$output"; return 1; }
}
