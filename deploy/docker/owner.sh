# The steps of up.sh and apply.sh that keep a project from taking the cluster or the backup of another. Compose names a
# project after its directory, so two clones with the same name would share their containers and volumes.

# find_project sets "prefix" and "new_image" from the configuration, and also "project" and "owner". The owner is the
# directory to which this run's cluster belongs: the clone, or the application that includes it.
find_project() {
  prefix=$(sed -n 's/^  quartet-gatewayd:$/quartet-/p' <<<"$config" | sort -u) # of include.yml
  new_image=$(service_config "${prefix}certs" | sed -n 's/^    image: //p')
  project=$(sed -n 's/^name: //p' <<<"$config" | tr -d "\"'")
  # Compose 1.29 shows the project's name only in its log.
  [[ $project ]] || project=$(compose --verbose ps --quiet "${prefix}certs" 2>&1 | sed -n "s/.*'com.docker.compose.project=\([^']*\)'.*/\1/p" | sed -n 1p)
  owner=$([[ $prefix ]] || CDPATH= cd "$scripts/../.." && pwd -P)
}

# recorded IMAGE NAME prints a record that the service "check" has written to the volume "tmp": the owner or the networks.
# A record outlives the containers, and is deleted with the data. The container that mounts the volume is never started.
recorded() {
  local volume id
  volume=$(volumes | sed -n "s/^${prefix}tmp //p")
  [[ $1 && $volume ]] && id=$(docker create --network=none --volume="$volume:/tmp:ro" "$1" 2>/dev/null) || return 0
  docker cp "$id:/tmp/$2" - 2>/dev/null | tar -xOf - 2>/dev/null || true # older releases and Compose's "up" write no record
  quietly docker rm "$id"
}

# container_owners prints the directories from which Compose has created the project's containers, including stopped ones.
container_owners() {
  docker ps --all --quiet --filter=label=com.docker.compose.project="$project" | while read -r id; do
    docker inspect --format '{{index .Config.Labels "com.docker.compose.project.working_dir"}}
{{range .Mounts}}{{if eq .Destination "/application"}}{{.Source}}{{end}}{{end}}' "$id"
  done | sed '/^$/d' | sort -u
}

# require_owner IMAGE [DEFAULT] fails if the project has a cluster that belongs to another directory. Without IMAGE, it
# examines only the containers. DEFAULT describes the owner of volumes that have neither a record nor containers.
require_owner() {
  local owners directory
  [[ ${TAKE_OVER-} != "$project" && $(volumes | grep "^$prefix") ]] || return 0
  owners=$(recorded "$1" owner)
  [[ $owners ]] || owners=$(container_owners)
  [[ ${owners:=${2-}} ]] || return 0
  while IFS= read -r directory; do
    # With include.yml, Compose 1.29 takes the directory of that file, and of these scripts, for the project's.
    [[ ! $directory -ef $owner && ! $directory -ef $scripts ]] || return 0
  done <<<"$owners"
  fail "The Compose project $project has a cluster that belongs to $(sed -n 1p <<<"$owners"), not to $owner. Nothing was changed." \
    '- To run a second cluster, set COMPOSE_PROJECT_NAME, QUARTET_IMAGE, QUARTET_PORTS and QUARTET_CONSOLE_PORT to new values in .env.' \
    '  See "Run two clusters" in docs/reference/compose.md.' \
    "- To take over the cluster and its data, for example after you moved or cloned the directory, first bring along its .env, override" \
    "  files and ${prefix}compose-backups. Then repeat the command once, with TAKE_OVER=$project before it."
}

# require_restore fails if a project without volumes is about to start an empty cluster beside a backup in a directory.
require_restore() {
  local settings directory
  settings=$(service_config "${prefix}check" | tr -d "\"'" | grep -E '^ *(QUARTET_BACKUP_(DIR|URL): .|COMPOSE_PROFILES: .*backup)') || return 0
  directory=$(sed -n 's/^ *QUARTET_BACKUP_DIR: //p' <<<"$settings")
  : "${directory:=$(CDPATH= cd "$scripts/../.." && pwd)/${prefix}compose-backups}"
  [[ -e $directory/backups && $settings != *_URL:* && ! $(volumes | grep -E "^$prefix(tmp|consensus-1) ") ]] || return 0
  fail "The project $project has no data, but $directory has the backup of another cluster. Nothing was changed." \
    "- To restore it, run this, and repeat the command: ${program[*]} run --rm -T quartet-restore backup restore --from /data/backups" \
    '- To start empty, set QUARTET_BACKUP_DIR to an empty directory, or rename that one if no other project uses it. Then repeat the command.'
}
