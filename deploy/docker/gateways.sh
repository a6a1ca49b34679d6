# The steps of apply.sh that leave as many current gateways as "replicas" says.

update_gateways() {
  if [[ ! $(changed "$gateway") ]]; then
    scale_gateways
  elif has_fixed_port $(outdated "$gateway"); then
    up Restarting "$gateway"
  elif lose_guard; then
    remove $(outdated "$gateway")
    up Restarting "$gateway"
  else
    replace_gateways
  fi
}

# lose SUFFIX... succeeds if the running gateways have a variable with one of the suffixes, and the new settings lack it.
lose() {
  local id old new suffix
  id=$(running "$gateway" | tail -1)
  [[ $id ]] || return 1
  old=$(environment_of "$id" | nonempty)
  new=$(service_config "$gateway" | nonempty)
  for suffix; do [[ $old != *$suffix* || $new == *$suffix* ]] || return 0; done
  return 1
}

# lose_guard succeeds if the new gateways would lack a guard on access. They would refuse to start beside the old ones.
lose_guard() { lose GATEWAYD_CERT_FILE _TRUSTED_CA_FILE _CLIENT_CRL_FILE _ALLOWED_CN _ALLOWED_HOSTNAME _HOST_WHITELIST _WITHOUT_JSON; }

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
