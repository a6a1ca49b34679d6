# The step of apply.sh that finds changed networks. Some versions of Compose, such as 2.26, would ignore the change.

# wanted_settings reads the configuration of a network, and actual_settings NAME examines an existing network. Both print
# lines of the form "name: value", and omit what is off.
wanted_settings() { tr -d "\"'" | sed -nE '/^    (x-|external|enable_ipv4|[a-z_6]+: false)/d; s/^    [ -]*(.+: .+)/\1/p'; }
actual_settings() {
  docker network inspect "$1" --format '{{define "map"}}{{range $k, $v := .}}{{println (print $k ":") $v}}{{end}}{{end}}
name: {{println .Name}}driver: {{println .Driver}}driver: {{.IPAM.Driver}}
internal: {{println .Internal}}attachable: {{println .Attachable}}enable_ipv6: {{.EnableIPv6}}
{{template "map" .Options}}{{template "map" .Labels}}{{template "map" .IPAM.Options}}{{range .IPAM.Config}}
subnet: {{println .Subnet}}gateway: {{println .Gateway}}ip_range: {{println .IPRange}}{{template "map" .AuxAddress}}{{end}}' |
    tr -d "\"'" | sed -nE '/^(internal|attachable|enable_ipv6): false|: invalid (IP|Prefix)$/d; /: ./p'
}

# network_changes prints each setting that a network of the cluster lacks, or should no longer have. A temporary network
# shows which settings the daemon adds by itself. A network that was renamed stays behind without containers.
network_changes() {
  local defaults key name block wanted actual
  defaults=$(id=$(docker network create "$project-$$") && actual_settings "$id" && docker network rm "$id")
  networks | grep -E "^$prefix|^default " | while read -r key name; do
    block=$(sed -n '/^networks:$/,/^[^ ]/p' <<<"$config" | sed -n "/^  $key:/,/^ \{0,2\}[^ ]/p")
    wanted=$(wanted_settings <<<"$block")
    [[ $block == *$'\n    name: '* ]] || wanted+=$'\n'"name: ${project}_$key" # Compose 1.29 omits the default
    [[ $block && ($wanted == *"name: $name"* || $(docker ps --all --quiet --filter=network="$name")) ]] || continue
    actual=$(actual_settings "$name")
    grep -vxF "$actual" <<<"$wanted" | sed -n "s/^./The network $key lacks &/p"
    grep -vxF "$wanted"$'\n'"$defaults" <<<"$actual" |
      sed -E "/^(attachable:|subnet:|gateway:|driver: (bridge|default)$|com.docker.compose)/d; s/^/The network $key still has /"
  done
}
