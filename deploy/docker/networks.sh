# Functions that compare the project's networks with its configuration. Some versions of Compose, such as 2.26, would
# ignore a changed network.

# unquote gives a value the same form, whether YAML has quoted it or not. "compose config" also doubles each dollar sign.
unquote() { tr -d "\"'\\\\" | tr -s ' $' | sed -n 's/ $//; /: ./p'; }

# wanted_networks prints each setting of each configured network as "KEY setting: value". It omits what is off.
# The settings "network name" and "network external" have two words, so that a label is not taken for them.
wanted_networks() {
  awk -v project="$project" '
    /^[^ ]/ { inside = ($0 == "networks:") }
    !inside || !NF { next }
    value_at && match($0, /[^ ]/) > value_at { printf " %s", $0; next } # a long value continues
    { value_at = ($0 ~ /: ./) ? match($0, /[^ -]/) : 0 }
    /^  [^ ]/ { key = $1; sub(/:$/, "", key); names[key] = project "_" key; next } # Compose 1.29 omits the default name
    /^    name: / { names[key] = $2; next }
    /^    [^ ]/ { omit = ($0 ~ /^    (x-|enable_ipv4|[a-z_6]+: false)/) }
    omit { value_at = 0 }
    /^    external: / { sub(/external/, "network external") }
    value_at { sub(/: \|[-+0-9]*$/, ":"); printf "\n%s %s", key, substr($0, value_at) }
    END { print ""; for (key in names) print key, "network name:", names[key] }' <<<"$config" | unquote
}

# These read the output of wanted_networks. They print the key and the name of each network, or the settings of one KEY.
network_names() { sed -n 's/^\([^ ]*\) network name: /\1 /p'; }
network_settings() { sed -n "s/^$1 //p"; }

# actual_settings NAME prints each setting of an existing network as "setting: value". It omits what is off.
actual_settings() {
  docker network inspect "$1" --format '{{define "map"}}{{range $k, $v := .}}{{println (print $k ":") (join (split (print $v) "\n") " ")}}{{end}}{{end}}
network name: {{println .Name}}driver: {{println .Driver}}driver: {{.IPAM.Driver}}
internal: {{println .Internal}}attachable: {{println .Attachable}}enable_ipv6: {{.EnableIPv6}}
{{template "map" .Options}}{{template "map" .Labels}}{{template "map" .IPAM.Options}}{{range .IPAM.Config}}
subnet: {{println .Subnet}}gateway: {{println .Gateway}}ip_range: {{println .IPRange}}{{template "map" .AuxAddress}}{{end}}' |
    unquote | sed -E '/^(internal|attachable|enable_ipv6): false|: invalid (IP|Prefix)$/d'
}

# cluster_networks prints the key and the name of each network that the cluster has or had, if the key is still configured.
# A label need not have the key, so the function also reads "earlier_networks", the wanted_networks of the previous run.
cluster_networks() {
  {
    docker network ls --filter=label=com.docker.compose.project="$project" --format '{{.Label "com.docker.compose.network"}} {{.Name}}'
    { wanted_networks; echo "$earlier_networks"; } | network_names
  } | sort -u | while read -r key name; do
    [[ ($key != "$prefix"* && $key != default) || ! $(wanted_name "$key") ]] || echo "$key $name"
  done
}

# wanted_name KEY prints the name that the configuration gives a network.
wanted_name() { wanted_networks | network_names | network_settings "$1"; }

# network_changes prints each setting that a network of the cluster lacks, or should no longer have. A temporary network
# shows which settings the daemon adds to every network. Only "earlier_networks" shows whether the user chose a subnet.
network_changes() {
  local defaults key name wanted actual automatic
  defaults=$(id=$(docker network create "$project-$$") && actual_settings "$id" && docker network rm "$id")
  cluster_networks | while read -r key name; do
    wanted=$(wanted_networks | network_settings "$key")
    actual=$(actual_settings "$name" 2>/dev/null) || continue
    if [[ $name != "$(wanted_name "$key")" ]]; then
      [[ ! $(docker ps --all --quiet --filter={network="$name",label=com.docker.compose.project="$project"}) ]] ||
        echo "The network $key still has name: $name"
    elif [[ $wanted != *'network external: true'* ]]; then
      automatic=$(grep -E '^(attachable|subnet|gateway):' <<<"$actual" | grep -vxF "$(network_settings "$key" <<<"$earlier_networks")")
      grep -vxF "$actual" <<<"$wanted" | sed "s/^/The network $key lacks /"
      grep -vxF "$(printf '%s\n' "$wanted" "$defaults" "$automatic")" <<<"$actual" |
        sed -E "/^(driver: (bridge|default)$|com.docker.compose)/d; s/^/The network $key still has /"
    fi
  done
}

# remove_renamed_networks removes the project's own networks with an earlier name, unless a container uses them. "down"
# leaves such a network, which would keep its subnet from the new one.
remove_renamed_networks() {
  local key name
  cluster_networks | while read -r key name; do
    [[ $name != "$(wanted_name "$key")" && ! $(docker ps --all --quiet --filter=network="$name") ]] || continue
    [[ $(actual_settings "$name" 2>/dev/null)$'\n' != *"com.docker.compose.project: $project"$'\n'* ]] || quietly docker network rm "$name"
  done
}
