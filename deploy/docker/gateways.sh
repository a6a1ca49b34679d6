# The steps of apply.sh that leave as many current gateways as "replicas" says.

update_gateways() {
  if [[ ! $(changed "$gateway") ]]; then
    scale_gateways
  elif has_fixed_port $(outdated "$gateway"); then
    up Restarting "$gateway"
  else
    replace_gateways
  fi
}

# lose_election_timeout succeeds if the running gateways have an election timeout, and the new settings have none. Such a
# gateway copies the members' timeout when it starts, so it must start after the members have restarted.
lose_election_timeout() {
  local id
  id=$(running "$gateway" | tail -1)
  [[ $id && $(environment_of "$id" | nonempty) == *_ELECTION_TIMEOUT* && $(service_config "$gateway" | nonempty) != *_ELECTION_TIMEOUT* ]]
}

# scale_gateways removes surplus gateways that do not serve before Compose chooses any, because Compose goes by their numbers.
scale_gateways() {
  local id
  if (($(containers "$gateway" | wc -l) > replicas)); then
    for id in $(containers "$gateway"); do are_healthy "$id" || remove "$id"; done
  fi
  (($(running "$gateway" | wc -l) != replicas)) || return 0
  echo 'Scaling the gateways.'
  quietly compose up --detach $no_deps --no-recreate --scale "$gateway=$replicas" "$gateway"
}

# replace_gateways lets the new gateways serve before the old ones stop.
replace_gateways() {
  local old
  echo 'Replacing the gateways.'
  remove $(outdated "$gateway" | grep -vxF "$(running "$gateway")") # "up" would start them with their old settings
  old=$(outdated "$gateway")
  quietly compose up --detach $no_deps --no-recreate --scale "$gateway=$(($(wc -w <<<"$old") + replicas))" "$gateway"
  started=$(containers "$gateway" | grep -vxF "$old")
  await 'the new gateways are healthy' are_healthy $started
  remove $old
}
