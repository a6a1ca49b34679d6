# Shared by build.sh and tag.sh, which source it in the root of the repository.

# The results must not depend on the user's locale, time zone or umask.
export LC_ALL=C TZ=UTC
umask 022

release=$(sed -n 's/^var Release = "\(.*\)"$/\1/p' services/version/version.go)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

fail() {
  echo "$(basename "$0"): $*" >&2
  exit 1
}
