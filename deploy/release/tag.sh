#!/usr/bin/env bash
# Tags HEAD as the release that services/version names: deploy/release/tag.sh
#
# "go install PACKAGE@VERSION" rejects a module with replace directives, and needs a tag for each
# module. This script makes a child commit of HEAD in which the modules require each other by version,
# and puts the modules' tags on it. It changes no branch and no file of the checkout, and pushes nothing.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/release/common.sh
checkout=$PWD
prefix=github.com/quartet-kv/quartet
version=v$release
# A module comes after the modules that it requires, because its go.sum holds their checksums.
modules=(proto services consensusd stored leased gatewayd deploy)
module_tags=("${modules[@]/%//$version}")

[ -z "$(git status --porcelain)" ] || fail "the checkout has uncommitted changes; commit or stash them"
newest=$(awk '/^## / { sub(/,$/, "", $2); print $2; exit }' CHANGELOG.md)
[ "$newest" = "$release" ] ||
  fail "CHANGELOG.md begins with \"$newest\", but services/version has $release; set both to the new version"
existing=$(git tag --list "$version" "${module_tags[@]}")
[ -z "$existing" ] || fail "these tags exist already; choose a new version:" $existing
# The example has another module path, and is not released.
[ "$(go list -m | grep "^$prefix/" | sort)" = "$(printf "$prefix/%s\n" "${modules[@]}" | sort)" ] ||
  fail "the modules in go.work differ from the list in $0; update the list"
author=$(git var GIT_AUTHOR_IDENT)

# checksums MODULE prints the go.sum lines of a module that is tagged in the scratch repository. Go
# computes them in a module cache of its own, so the user's cache never holds an unpublished version.
checksums() {
  GOMODCACHE=$scratch/modules GOFLAGS=-modcacherw GOPRIVATE=$prefix GONOPROXY= GONOSUMDB= GOWORK=off \
    GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$scratch/source.insteadOf" GIT_CONFIG_VALUE_0="https://$prefix" \
    go -C "$scratch" mod download -json "$prefix/$1@$version" >"$scratch/download.json" ||
    fail "Go cannot download $1: $(cat "$scratch/download.json")"
  awk -F'"' -v module="$prefix/$1 $version" '
    $2 == "Sum" { print module, $4 }
    $2 == "GoModSum" { print module "/go.mod", $4 }' "$scratch/download.json"
}

# commit prints a new child of HEAD with the files of the scratch repository.
commit() {
  git add --update
  git -c user.name="${author%% <*}" -c user.email="$(sed 's/.*<\(.*\)>.*/\1/' <<<"$author")" \
    commit-tree -p HEAD -m "release: require the modules of $version" \
    -m "go install rejects a module that has replace directives." "$(git write-tree)"
}

git init --quiet "$scratch/source"
cd "$scratch/source"
git fetch --quiet --depth=1 "$checkout" HEAD
git checkout --quiet -b release FETCH_HEAD
for module in "${modules[@]}"; do
  for required in "${modules[@]}"; do
    grep -q "$prefix/$required v" "$module/go.mod" || continue
    [ -f "$scratch/$required.sum" ] || fail "$module requires $required; put $required first in the list in $0"
    go mod edit -dropreplace="$prefix/$required" -require="$prefix/$required@$version" "$module/go.mod"
    sort --stable --key=1,1 --output="$module/go.sum" "$module/go.sum" "$scratch/$required.sum"
  done
  if grep -q '=>' "$module/go.mod"; then
    fail "$module/go.mod replaces a module, which go install rejects; remove the replace directive"
  fi
  # A checkout of the release commit then builds without downloading its own modules.
  go work edit -replace="$prefix/$module@$version=./$module" go.work
  # A checksum covers only the module's directory and LICENSE, so the later edits do not change it.
  release_commit=$(commit)
  git update-ref "refs/tags/$module/$version" "$release_commit"
  checksums "$module" >"$scratch/$module.sum"
done

cd "$checkout"
git fetch --quiet --no-tags "$scratch/source" "refs/tags/${module_tags[-1]}"
git tag --annotate --message="Quartet $release" "$version" HEAD
for tag in "${module_tags[@]}"; do
  git tag --annotate --message="Quartet $release" "$tag" "$release_commit"
done
echo "Tagged $version. To publish it, run:"
echo "  git push --atomic origin HEAD $version ${module_tags[*]}"
