# Shared by build.sh, pin.sh and tag.sh, which source it in the root of the repository.

# The results must not depend on the user's locale, time zone or umask.
export LC_ALL=C TZ=UTC
umask 022

release=$(sed -n 's/^var Release = "\(.*\)"$/\1/p' services/lib/version/version.go)
prefix=github.com/quartet-kv/quartet
pin_module=deploy/cmd/quartet
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

fail() {
  echo "$(basename "$0"): $*" >&2
  exit 1
}

# libraries prints the directories of the modules that the pin requires. Each is a top-level directory.
libraries() { git ls-files ':(glob)*/go.mod' | cut -d/ -f1; }

# check_checkout fails unless a user of HEAD would build the same code as the checkout does.
check_checkout() {
  [ -z "$(git status --porcelain)" ] || fail "the checkout has uncommitted changes; commit or stash them"
  if git grep -e '=>' --and --not -e "$prefix/" -- ':(glob)*/go.mod' >&2; then
    fail "this line replaces a module, which has no effect outside the checkout; remove it"
  fi
}

# pin VERSION prints a go.mod for the program that requires every library at VERSION. It repeats the other
# requirements of deploy, because go install would take the newest version of a module that is not listed.
pin() {
  local library edits=(-module="$prefix/$pin_module" -droptool=go.etcd.io/etcd/etcdctl/v3)
  for library in $(libraries); do
    edits+=(-dropreplace="$prefix/$library" -require="$prefix/$library@$1")
  done
  echo "// deploy/release/pin.sh writes this file and go.sum. Do not edit or tidy them."
  go mod edit -print "${edits[@]}" deploy/go.mod
}
