# The steps of apply.sh that give the default cluster the members of the project's files. They delete no data.

# prepare_new_members empties the members that are about to join. Their volumes may have the log of a former member, or of
# a deleted cluster with the same ID, for which the running members would stop. Without a list, it changes nothing.
prepare_new_members() {
  local listed n
  [[ $(added_numbers) ]] && listed=$(list_members | records) || return 0
  for n in $(added_numbers); do
    is_member "$n" "$listed" || set_aside "$n"
  done
}

# resize removes the members whose services are gone, and then their containers. It waits until the added members vote.
resize() {
  local listed id n kind
  await 'the cluster lists its members' accept "$exit_login_refused" list_members
  listed=$(records <<<"$awaited") || return 0 # the login was refused
  while read -r id n _ kind; do
    [[ $kind == standard && ! $(service_config "${prefix}consensusd-$n") ]] || continue
    await "m$n may leave" ask member ok-to-stop --wait=5s "$id"
    echo "Removing m$n from the cluster. Its volumes stay."
    # An earlier attempt may have succeeded although its response was lost.
    await "m$n has left" accept "$exit_not_a_member" ask compose-ask remove "$id"
    listed=$(sed "/^$id /d" <<<"$listed")
  done <<<"$listed"
  for n in $(volumes | sed -nE "s/^${prefix}consensus-([0-9]+) .*/\1/p"); do
    [[ $(service_config "${prefix}consensusd-$n") ]] || is_member "$n" "$listed" || set_aside "$n"
  done
  for n in $(added_numbers); do
    ! is_voter "$n" "$listed" || continue
    echo "Waiting until m$n has caught up, and votes."
    await "m$n votes" votes "$n"
  done
}

list_members() { ask compose-ask list --prefix="$prefix"; }

# records drops the messages of Docker and Compose from the output of list_members, and fails if nothing remains. A record
# has a member's ID, its number, its role, and "standard" if it has the peer URL of the project's files.
records() { grep -E '^[0-9a-f]+ [0-9]+ [a-z]+ (standard|custom)$'; }

# These take a member's number, and the records.
is_member() { [[ $2 == *" $1 "* ]]; }
is_voter() { [[ $2 == *" $1 voter "* ]]; }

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

# votes NUMBER succeeds if the member is a voter. Otherwise it prints the end of the member's log.
votes() {
  ! is_voter "$1" "$(list_members | records)" || return 0
  docker logs --tail 3 $(containers "${prefix}consensusd-$1") 2>&1
  return 1
}
