# The step of apply.sh that ends pauses and partitions, which Compose's "up" leaves as they are.

# repair SERVICE... unpauses the containers of the services, and connects them to their networks. "docker network connect"
# does not restore the name of a service, so a container without that name is connected again.
repair() {
  local networks id service state outdated key network attached
  networks=$(docker network ls --filter=label=com.docker.compose.project="$project" --format '{{.Label "com.docker.compose.network"}} {{.Name}}')
  while read -r id service state outdated; do
    if [[ $state == paused ]]; then
      echo "Unpausing $service."
      quietly docker unpause "$id"
    fi
    [[ $id && $state != created ]] || continue
    attached=$(docker inspect --format '{{range $name, $n := .NetworkSettings.Networks}}<{{$name}}>{{range $n.Aliases}}<{{$name}} {{.}}>{{end}}{{end}}' "$id")
    while read -r key network; do
      [[ $attached != *"<$network $service>"* && $(service_config "$service") == *$'\n'"      $key:"* ]] || continue
      [[ ! $outdated || $key != "${prefix}peers" ]] || continue # members up to 0.6.0 lack this network, and must not restart together
      echo "Reconnecting $service to the network $key."
      [[ $attached != *"<$network>"* ]] || quietly docker network disconnect "$network" "$id"
      if [[ $key == "${prefix}peers" ]]; then # a compact member listens only on its previous address in this network
        quietly docker network connect --alias="$service"{,.peers.internal} "$network" "$id"
        quietly docker restart "$id"
      else
        quietly docker network connect --alias="$service" "$network" "$id"
      fi
    done <<<"$networks"
  done <<<"$(list "$@")"
}
