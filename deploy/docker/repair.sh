# The step of apply.sh that ends pauses and partitions, which Compose's "up" leaves as they are.

# repair SERVICE... unpauses the containers of the services, and connects them to their networks. "docker network connect"
# does not restore the name of a service, so a container without that name is connected again.
repair() {
  local networks id service state key network attached name
  networks=$(wanted_networks | network_names)
  while read -r id service state _; do
    if [[ $state == paused ]]; then
      echo "Unpausing $service."
      quietly docker unpause "$id"
    fi
    [[ $id && $state != created ]] || continue
    attached=$(docker inspect --format '{{range $name, $n := .NetworkSettings.Networks}}<{{$name}}>{{range $n.Aliases}}<{{$name}} {{.}}>{{end}}{{end}}' "$id")
    while read -r key network; do
      name=$service
      [[ $key != "${prefix}peers" ]] || name+=.peers.internal
      [[ $attached != *"<$network $name>"* && $(service_config "$service") == *$'\n'"      $key:"* ]] || continue
      docker network inspect "$network" &>/dev/null || continue # the configuration has added this network
      echo "Reconnecting $service to the network $key."
      [[ $attached != *"<$network>"* ]] || quietly docker network disconnect "$network" "$id"
      quietly docker network connect --alias="$name" "$network" "$id"
      # A running compact member listens only on its previous address, so its peers cannot connect until it restarts.
      [[ $name == "$service" || $state == exited ]] || quietly docker restart "$id"
    done <<<"$networks"
  done <<<"$(list "$@")"
}
