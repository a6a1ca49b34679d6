#!/usr/bin/env bash
# Builds the files of a release, which README.md lists: deploy/release/build.sh DIR [OS/ARCH...]
# An ARCH alone means linux/ARCH. The same commit and Go version produce identical files.
set -euo pipefail
dir=$(realpath -m "${1:?usage: build.sh DIR [OS/ARCH...]}")
platforms=("${@:2}")
((${#platforms[@]})) || platforms=(linux/amd64 linux/arm64 darwin/arm64)
cd "$(dirname "$0")/../.."
source deploy/release/common.sh

source deploy/goenv.sh
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
out=$scratch/out         # the files of the release
content=$scratch/content # the content of an archive, from which nfpm also takes its files

# The build ID stays, because the linker derives from it the UUID that macOS requires of a program.
build() { go build -ldflags=-s -o "$1" ./deploy/cmd/quartet; }

# write_help writes the manual pages and the completions, which are the same for all platforms.
write_help() {
  build "$scratch/quartet"
  "$scratch/quartet" man --dir "$content/man/man1"
  gzip -9 --no-name "$content"/man/man1/*
  "$scratch/quartet" completion bash >"$content/completions/quartet.bash"
  "$scratch/quartet" completion zsh >"$content/completions/_quartet"
  "$scratch/quartet" completion fish >"$content/completions/quartet.fish"
}

# third_party_licenses prints the licenses and notices of the code that is linked into the program.
third_party_licenses() {
  local module directory file
  {
    echo "go $(go env GOROOT)"
    go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' ./deploy/cmd/quartet
  } | sort -u | while read -r module directory; do
    find "$directory/" -maxdepth 1 -type f -iregex '.*/\(licen[cs]e\|copying\|notice\)[^/]*' ! -name '*.go' | sort |
      while read -r file; do
        printf '\n===== %s: %s =====\n\n' "$module" "$(basename "$file")"
        cat "$file"
      done
  done
}

# write_sbom PROGRAM omits the time of the build and the hashes of the tool, which differ between machines.
write_sbom() {
  "$scratch/cyclonedx-gomod" bin -json -noserial -version "v$release" -output "$1.cdx.json" "$1"
  sed -i -e '/"tools": \[/,/"component":/{/"hashes": \[/,/\]/d}' \
    -e "s/\"timestamp\": \"[^\"]*\"/\"timestamp\": \"$(git log -1 --format=%cI)\"/" "$1.cdx.json"
}

# write_archive NAME writes NAME.tar.gz, which unpacks into the directory NAME.
write_archive() {
  tar --create --format=ustar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner \
    --mode=u=rwX,go=rX,a-s --directory="$content" --transform="s|^\.|$1|" . | gzip --no-name >"$out/$1.tar.gz"
}

write_debian_package() {
  (cd deploy/release/debian && RELEASE=$release CONTENT=$content "$scratch/nfpm" package --packager deb --target "$out")
}

mkdir -p "$dir" "$out" "$content/completions"
GOBIN=$scratch go install github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.9.0
GOBIN=$scratch go install github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
write_help
install -m 644 LICENSE README.md CHANGELOG.md "$content"
for platform in "${platforms[@]}"; do
  [[ $platform == */* ]] || platform=linux/$platform
  export GOOS=${platform%/*} GOARCH=${platform#*/}
  program=$out/quartet-$GOOS-$GOARCH
  build "$program"
  write_sbom "$program"
  cp "$program" "$content/quartet"
  third_party_licenses >"$content/THIRD_PARTY_LICENSES"
  write_archive "quartet-$release-$GOOS-$GOARCH"
  if [ "$GOOS" = linux ]; then
    write_debian_package
  fi
done
cd "$out"
sha256sum quartet* >SHA256SUMS
mv -- * "$dir"
