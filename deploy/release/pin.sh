#!/usr/bin/env bash
# Makes "go install ...@latest" install the code of HEAD, with one new commit: deploy/release/pin.sh
#
# HEAD must keep its hash, so run the script after any rebase. It downloads nothing and pushes nothing.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/release/common.sh

check_checkout
commit=$(git rev-parse HEAD)
version=v0.0.0-$(git log -1 --no-show-signature --format=%cd --date=format-local:%Y%m%d%H%M%S)-${commit:0:12}
pin "$version" >"$scratch/go.mod"
cp "$scratch/go.mod" deploy/go.sum "$pin_module"
git commit --quiet --message="release: pin $version" \
  --message="go install and go get take the pinned commit while no release is tagged." -- "$pin_module"
echo "Pinned $version in a new commit."
