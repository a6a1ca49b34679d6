# The step of apply.sh that ends pauses and partitions, which Compose's "up" leaves as they are.

# repair SERVICE... unpauses the containers of the services, and connects them to their networks. "docker network connect"
# does not restore the name of a service, so a container without that name is connected again.
repair() {
  local networks id service state outdated key network attached name
  networks=$(docker network ls --filter=label=com.docker.compose.project="$project" --format '{{.Label "com.docker.compose.network"}} {{.Name}}')
  while read -r id service state outdated; do
    if [[ $state == paused ]]; then
      echo "Unpausing $service."
      quietly docker unpause "$id"
    fi
    [[ $id && $state != created ]] || continue
    attached=$(docker inspect --format '{{range $name, $n := .NetworkSettings.Networks}}<{{$name}}>{{range $n.Aliases}}<{{$name}} {{.}}>{{end}}{{end}}' "$id")
    while read -r key network; do
      name=$service
      if [[ $key == "${prefix}peers" ]]; then
        [[ ! $outdated ]] || continue # members up to 0.6.0 lack this network, and must not restart together
        name+=.peers.internal
      fi
      [[ $attached != *"<$network $name>"* && $(service_config "$service") == *$'\n'"      $key:"* ]] || continue
      echo "Reconnecting $service to the network $key."
      [[ $attached != *"<$network>"* ]] || quietly docker network disconnect "$network" "$id"
      quietly docker network connect --alias="$name" "$network" "$id"
      # A compact member listens only on its previous address, so its peers cannot connect until it restarts.
      [[ $name == "$service" ]] || quietly docker restart "$id"
    done <<<"$networks"
  done <<<"$(list "$@")"
}
