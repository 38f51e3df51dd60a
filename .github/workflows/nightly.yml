name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The fault and attack suites create network namespaces, so they need root.
  test-long:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: sudo apt-get update -q && sudo apt-get install -y -q strace libnss3-tools prometheus
      - run: sudo env "PATH=$PATH" make test-long

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: scripts/fuzz.sh 60s
      # Upload the inputs that made a target fail. Commit one as a regression test only if it
      # exercises this module's own parsers (see internal/testutil/fuzz).
      - if: failure()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: corpora
          path: "**/testdata/fuzz/**"

  # Runs a thousand new seeds every night. A failing history prints its seed and event trace.
  simulation:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: go test -count=1 -timeout 50m -run TestHistories ./internal/systemtest/histories -args -first $((1000 * GITHUB_RUN_NUMBER)) -seeds 1000

  # Compares ratios between systems with the committed baseline, because absolute figures depend on
  # the machine.
  bench:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: make bench-peers ARGS='run -system table,etcd -workload write,read -rounds 3 -duration 2s -against bench/results/nightly-loads.json'
      - run: make bench-peers ARGS='failover -system table,etcd-fast -kinds kill-leader,pause-leader -trials 5 -against bench/results/nightly-outages.json'
      - run: make bench-peers ARGS=regressions
