name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The weekly run finds vulnerabilities that were published after the last commit.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

# A new push cancels the run of its pull request. Every commit that is pushed to main keeps its run.
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  run:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    # A run with a cold build cache takes about 30 minutes.
    timeout-minutes: 90
    container:
      # Debian 12 has etcd 3.4, and the version of protoc that the generated files name.
      image: debian:12
      # The tests create namespaces, and open /dev/fuse and /dev/net/tun. The init process reaps the orphans of killed processes.
      options: --privileged --init
    steps:
      # Without Git, the checkout would download an archive. .ci/run installs its other packages itself.
      - name: Install Git and basic tools
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends ca-certificates git procps zstd
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          # The lint and the compatibility checks read older commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.work
          cache-dependency-path: |
            **/go.sum
            .ci/run
      - run: .ci/run

  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.work
          cache: false
      # govulncheck must start inside a module. The pattern "work" selects all modules of the workspace.
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 -C deploy work
        env:
          CGO_ENABLED: "0" # as in a release build
