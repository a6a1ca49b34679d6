#!/usr/bin/env bash
# Tags HEAD as the release that services/lib/version names: deploy/release/tag.sh
#
# Go needs a tag for each module. This script makes a child commit of HEAD in which the modules require each
# other at the release's version, and puts the modules' tags on it. It changes no branch and no file of the
# checkout, and pushes nothing.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/release/common.sh
version=v$release
module_tags=($(printf "%s/$version\n" $(libraries) "$pin_module"))

check_checkout
newest=$(awk '/^## / { sub(/,$/, "", $2); print $2; exit }' CHANGELOG.md)
[ "$newest" = "$release" ] ||
  fail "CHANGELOG.md begins with \"$newest\", but services/lib/version has $release; set both to the new version"
existing=$(git tag --list "$version" "${module_tags[@]}")
[ -z "$existing" ] || fail "these tags exist already; choose a new version:" $existing
[ -f ".ci/records/$(git rev-parse HEAD)/passed" ] || fail "this commit has not passed .ci/release in this checkout; run it"

# stage FILE puts its input into the release commit as FILE.
stage() { git update-index --cacheinfo "100644,$(git hash-object -w --stdin),$1"; }

export GIT_INDEX_FILE=$scratch/index
git read-tree HEAD
# The example is not released, but it must require the same versions to build without the workspace.
for module in $(libraries) deploy/examples/bbolt; do
  sed -E "s#($prefix/[a-z]+) v0\.0\.0[-0-9]*#\1 $version#" "$module/go.mod" | stage "$module/go.mod"
done
pin "$version" | stage "$pin_module/go.mod"
stage "$pin_module/go.sum" <deploy/go.sum
release_commit=$(git commit-tree -p HEAD -m "release: require the modules of $version" \
  -m "go install and go get ignore the replace directives of a dependency." "$(git write-tree)")

git tag --annotate --message="Quartet $release" "$version" HEAD
for tag in "${module_tags[@]}"; do
  git tag --annotate --message="Quartet $release" "$tag" "$release_commit"
done
echo "Tagged $version. To publish it, run:"
echo "  git push --atomic origin HEAD $version ${module_tags[*]}"
