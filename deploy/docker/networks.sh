# Functions that compare the project's networks with its configuration. Some versions of Compose, such as 2.26, would
# ignore a changed network.

# wanted_networks prints each setting of each configured network as "KEY setting: value". It omits what is off.
wanted_networks() {
  tr -d "\"'" <<<"$config" | awk -v project="$project" '
    /^[^ ]/ { inside = ($0 == "networks:") }
    !inside { next }
    /^  [^ ]/ { key = $1; sub(/:$/, "", key); names[key] = project "_" key; next } # Compose 1.29 omits the default name
    /^    name: / { names[key] = $2; next }
    /^    [^ ]/ { omit = /^    (x-|enable_ipv4|[a-z_6]+: false)/ }
    !omit && /: ./ { sub(/^[ -]*/, ""); print key, $0 }
    END { for (key in names) print key, "name:", names[key] }'
}

# These read the output of wanted_networks. They print the key and the name of each network, or the settings of one KEY.
network_names() { sed -n 's/^\([^ ]*\) name: /\1 /p'; }
network_settings() { sed -n "s/^$1 //p"; }

# actual_settings NAME prints each setting of an existing network as "setting: value". It omits what is off.
actual_settings() {
  docker network inspect "$1" --format '{{define "map"}}{{range $k, $v := .}}{{println (print $k ":") $v}}{{end}}{{end}}
name: {{println .Name}}driver: {{println .Driver}}driver: {{.IPAM.Driver}}
internal: {{println .Internal}}attachable: {{println .Attachable}}enable_ipv6: {{.EnableIPv6}}
{{template "map" .Options}}{{template "map" .Labels}}{{template "map" .IPAM.Options}}{{range .IPAM.Config}}
subnet: {{println .Subnet}}gateway: {{println .Gateway}}ip_range: {{println .IPRange}}{{template "map" .AuxAddress}}{{end}}' |
    tr -d "\"'" | sed -nE '/^(internal|attachable|enable_ipv6): false|: invalid (IP|Prefix)$/d; /: ./p'
}

# network_changes EARLIER prints each setting that a network of the cluster lacks, or should no longer have.
#
# A temporary network shows which settings the daemon adds to every network. Docker does not show who chose a subnet, and
# the labels of a network need not have its key. EARLIER, the wanted_networks of the previous run, has both.
network_changes() {
  local defaults key name wanted actual automatic
  defaults=$(id=$(docker network create "$project-$$") && actual_settings "$id" && docker network rm "$id")
  {
    docker network ls --filter=label=com.docker.compose.project="$project" --format '{{.Label "com.docker.compose.network"}} {{.Name}}'
    { wanted_networks; echo "$1"; } | network_names
  } | sort -u | grep -E "^$prefix|^default " | while read -r key name; do
    wanted=$(wanted_networks | network_settings "$key")
    [[ $wanted ]] && actual=$(actual_settings "$name" 2>/dev/null) || continue
    if ! grep -qxF "name: $name" <<<"$wanted"; then # a renamed network stays behind, without containers
      [[ ! $(docker ps --all --quiet --filter={network="$name",label=com.docker.compose.project="$project"}) ]] ||
        echo "The network $key still has name: $name"
    elif [[ $wanted != *'external: true'* ]]; then
      automatic=$(grep -E '^(attachable|subnet|gateway):' <<<"$actual" | grep -vxF "$(network_settings "$key" <<<"$1")")
      grep -vxF "$actual" <<<"$wanted" | sed "s/^/The network $key lacks /"
      grep -vxF "$(printf '%s\n' "$wanted" "$defaults" "$automatic")" <<<"$actual" |
        sed -E "/^(driver: (bridge|default)$|com.docker.compose)/d; s/^/The network $key still has /"
    fi
  done
}
