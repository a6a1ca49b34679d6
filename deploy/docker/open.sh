# The first step of up.sh, apply.sh and drill.sh, which reads the Compose project of the working directory.

# open_project [FLAG of Compose...] sets the variables of project.sh, and the names of the services.
open_project() {
  program=(docker compose)
  docker compose version &>/dev/null || program=(docker-compose)
  program+=("$@")
  [[ $* != *--progress* ]] || program+=(--progress=plain) # the flag would override COMPOSE_PROGRESS of project.sh
  compose_release=$(compose version --short)
  require_working_compose
  # These versions include depends_on in a service's hash, but drop it with --no-deps. The next "up" would replace the container again.
  case ${compose_release#v} in
  2.?.* | 2.1?.* | 2.2[0-8].* | 2.29.[0-2]*) no_deps= ;;
  *) no_deps=--no-deps ;;
  esac

  config=$(compose --profile={,quartet-}{compact,single} config 2>/dev/null) || compose config --quiet
  find_project
  gateway=${prefix}gatewayd
  single=${prefix}single
  backup=${prefix}backup
  compact=("$prefix"member-{1,2,3})
  numbers=$(sed -n "s/^  ${prefix}consensusd-\([0-9]*\):\$/\1/p" <<<"$config" | sort -nu) # member N has the name mN
  backend=("${prefix}nats" $(services_in "$numbers" consensusd stored leased))
}
