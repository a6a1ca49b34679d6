name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The weekly run and a manual run add the parts of .ci/full.
  # The weekly run also finds vulnerabilities that were published after the last commit.
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  # The jobs take the newest patch release of this version. The part laptop of .ci/full selects a later version.
  GO_VERSION: "1.26"

# A new push cancels the run of its pull request. Every commit that is pushed to main keeps its run.
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        name: List the parts
        env:
          FULL: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
        run: |
          names=run
          if "$FULL"; then names+=" $(.ci/full --list)"; fi
          docker=$(.ci/full --list-docker)
          parts=$(jq -cn --arg names "$names" --arg docker "$docker" \
            '$names / " " | map({name: ., docker: IN(($docker / " ")[])})')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  test:
    name: ${{ matrix.name }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.parts) }}
    # The part kubernetes needs cgroup v1, which GitHub's runners lack. It fails unless the repository's variable
    # KUBERNETES_RUNNER is the label of a runner with cgroup v1, Docker, apt and sudo.
    runs-on: ${{ matrix.name == 'kubernetes' && vars.KUBERNETES_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: ${{ matrix.name == 'run' && 90 || 360 }}
    container:
      # Debian 12 has etcd 3.4, and the version of protoc that the generated files name.
      # The parts with Docker need the runner's ports and paths. Their image is empty, so they run without a container.
      image: ${{ !matrix.docker && 'debian:12' || '' }}
      # The tests create namespaces, and open /dev/fuse and /dev/net/tun. The init process reaps the orphans of killed processes.
      options: --privileged --init
    steps:
      # Without Git, the checkout would download an archive. The scripts install their other packages themselves.
      - name: Install Git and basic tools
        if: ${{ !matrix.docker }}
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
          go-version: ${{ env.GO_VERSION }}
          check-latest: true
          cache-dependency-path: |
            **/go.sum
            .ci/run
      - if: matrix.name == 'run'
        run: .ci/run
      - if: matrix.name != 'run' && !matrix.docker
        run: .ci/full ${{ matrix.name }}
      - if: matrix.docker
        run: sudo --preserve-env env "PATH=$PATH" .ci/full ${{ matrix.name }}

  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_VERSION }}
          check-latest: true
          cache: false
      # govulncheck must start inside a module. The pattern "work" selects all modules of the workspace.
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 -C deploy work
        env:
          CGO_ENABLED: "0" # as in a release build
