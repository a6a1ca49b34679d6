# The steps of apply.sh that restart the members one at a time.

# These select the cluster that "status" asks. The containers of "clients" have credentials, and "servers" serve the API.
select_split() { clients=(quartet); servers=("$gateway"); }
select_members() { clients=("$@"); servers=("$@"); }

# status prints the cluster's status. After a change of the password or of TLS, only a new container can obtain it.
status() {
  local id
  for id in $(running "${clients[@]}"); do docker exec "$id" quartet status 2>/dev/null && return; done
  run_once --no-deps --entrypoint=/quartet "${clients[0]}" status --endpoints="$(printf '%s:2379\n' "${servers[@]}" | paste -sd, -)"
}

is_login_refused() { [[ $1 == *'user name is empty'* || $1 == *'authentication failed'* ]]; }

# require_login KIND... fails before any change if members must restart, but nobody could ask whether they are healthy.
require_login() {
  local output
  [[ $(for n in 1 2 3; do changed_in "$n" "$@"; done) ]] || return 0
  output=$(status) || ! is_login_refused "$output" || fail "$output" "$login_advice"
}

# members_healthy takes the digits of members. They must also have applied all that the leader had committed before.
members_healthy() {
  local commit
  commit=$(status | awk '/^m[123] / && $3 == "leader" { print $4 }' | sort -n | tail -1)
  [[ $commit && $(status | awk -v commit="$commit" '$4 - $5 >= commit' | grep -c "^m[$1] .* healthy$") == "${#1}" ]]
}

# sort_members puts an unhealthy member first, and the leader last.
sort_members() {
  order=($(status | awk '/^m[123] / && !seen[$1]++ { print ($NF == "healthy") ($3 == "leader"), $4, $1 }' | sort -k1,1 -k2n | cut -dm -f2))
  ((${#order[@]} == 3))
}

# changed_in DIGIT KIND... prints the changed services of one member.
changed_in() { changed $(printf "$prefix%s-$1 " "${@:2}"); }

# roll STEP... restarts the changed services of one member at a time. A step lists the kinds of services that restart together.
roll() {
  local n step services
  [[ $(for n in 1 2 3; do changed_in "$n" $*; done) ]] || return 0
  await 'the cluster reports its members' sort_members
  for n in "${order[@]}"; do
    [[ $(changed_in "$n" $*) ]] || continue
    for step; do
      services=$(changed_in "$n" $step)
      [[ $services ]] || continue
      await "the members other than m$n are healthy" members_healthy "$(tr -d "$n" <<<123)"
      up Restarting $services
    done
    await 'all members are healthy' members_healthy 123
  done
}
