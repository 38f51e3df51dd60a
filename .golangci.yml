# Run with "make lint". internal/tools/go.mod pins the version of golangci-lint.
# All modules share this file, and paths are relative to it. The import rules are in internal/repotest/layers_test.go.
version: "2"

run:
  relative-path-mode: cfg
  build-tags: [chromium, install, postgres, redis] # the tests that only these steps of scripts/test.sh run

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false

formatters:
  enable:
    - gofmt

linters:
  default: none
  enable:
    - forbidigo
    - gosec
    - govet
    - ineffassign
    - lll
    - nolintlint
    - revive
    - staticcheck
    - unused

  settings:
    # Each message starts with the name of its rule. The exclusions below use that name to set the rule's scope.
    forbidigo:
      analyze-types: true
      exclude-godoc-examples: false
      forbid:
        - pattern: ^time\.(Date|Parse|ParseInLocation|Unix|UnixMicro|UnixMilli)$
          msg: "wall-clock: the result has no monotonic reading, and the wall clock can jump"
        - pattern: ^time\.Time\.(AddDate|In|Local|UTC|Unix|UnixMicro|UnixMilli|UnixNano|Weekday|YearDay)$
          msg: "wall-clock: the result has no monotonic reading, and the wall clock can jump"
        - pattern: ^(topology|fsm)\.\w+\.(At|Began|Ended|Since)$
          msg: "wall-timestamp: this is the wall time of another node; display it, but base no decision on it"
        - pattern: ^http\.(DefaultServeMux|Handle|HandleFunc|ListenAndServe|ListenAndServeTLS|Serve|ServeTLS)$
          pkg: ^net/http$
          msg: "default-server: use an http.Server with timeouts and its own mux"
        - pattern: ^(os\.Rename|syscall\.(EADDRINUSE|EADDRNOTAVAIL|ECONNREFUSED|ECONNRESET|EMFILE))$
          msg: "portable: this behaves differently on Windows; use package fsutil or netutil"
        - pattern: ^synctest\.Test$
          msg: "synctest: use bubble.Test, which also works under the race detector"

    gosec:
      config:
        global:
          nosec-require-justification: true
          nosec-require-rules: true

    lll:
      line-length: 120
      tab-width: 4

    nolintlint:
      require-explanation: true
      require-specific: true

    revive:
      rules:
        - name: exported
          arguments: [disable-stuttering-check]

    staticcheck:
      # The defaults of the staticcheck command.
      checks: [all, -QF*, -SA9003, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]

  exclusions:
    rules:
      - linters: [gosec]
        path: _test\.go$
      # ClusterKit chooses the directories of a state machine. The manual shows the example, so it has no annotations.
      - linters: [gosec]
        text: G304
        path: ^examples/(kv|queue)/|^bench/system/\w+_machine\.go
      # Raw strings, struct tags and the output of examples cannot be wrapped.
      - linters: [lll]
        source: "`|// Output:"
      - linters: [lll]
        path: ^cmd/clusterkit/(inspect|recover|watch_test)\.go # Multi-line help text and expected output.

      # The scope of each forbidigo rule.
      - linters: [forbidigo]
        text: "(wall-clock|wall-timestamp|default-server):"
        path: _test\.go$|^(bench|examples)/
      - linters: [forbidigo]
        text: "wall-(clock|timestamp):"
        path: ^(cmd|internal/lab|internal/testutil|replica/statemachine/machinetest)/ # No node runs this code.
      - linters: [forbidigo]
        text: "portable:"
        path: _(test|linux|unix)\.go$|^(bench|examples|internal/lab|internal/testutil)/
      - linters: [forbidigo]
        text: "synctest:"
        path: ^internal/testutil/bubble/

      # The rest lists every use of the wall clock in a node. Say in a new entry why a clock jump does no harm.

      # time.Unix makes a deadline that is always in the past.
      - linters: [forbidigo]
        text: "`time.Unix` .*wall-clock:"
        path: ^internal/(auth/localauth/handshake|transport/peer/port|transport/netutil/netutil)\.go
      # Timestamps for display, in directory names and in error messages.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^(http/status|internal/auth/authority/issue|raftstore/propose/committer|raftstore/recovery/(backup|recover)|rebalance/loop)\.go
      # The fixed dates of a certificate.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^internal/auth/credential/secret\.go
      # The Date field of an HTTP response, which net/http would take from the same clock.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^workload/internal/route/response\.go
      # The generation of a store. Only the time orders it after one that an old DataDir lacks. After a jump it still
      # exceeds the one in DataDir.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^internal/node/data_loss\.go
      # An operator names the moments of a backup by the wall clock. An archive records each jump as a gap.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^internal/backup/
      # The first fencing tokens of a cluster. Only the time orders it after an earlier cluster.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^internal/node/member\.go
      # The deadlines of tables with WallClockTTL. A jump changes when their keys expire, but the replicas still agree.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^replica/internal/(backup/restore|server/server)\.go
      # The phase in which copies rest. A jump shifts one rest, and cannot lengthen it.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^replica/internal/server/snapshot_pacing\.go
      # The time of a command is a number in the log, and the same on every replica.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^replica/statemachine/statemachine\.go
      # A difference between the wall clock and the monotonic clock reveals a suspended machine.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^raftstore/lease/
      # These files store, encode or display committed timestamps. A restore also starts its fencing tokens at one.
      # A wrong clock cannot lower the tokens of that cluster; see raftstore/fsm/tokens.go.
      - linters: [forbidigo]
        text: "wall-timestamp:"
        path: ^(topology/|internal/(status/(events|health)|topology)/|raftstore/fsm/|(http/nodes|raftstore/propose/committer)\.go)
      # A new leader decides whether earlier failures were a mass failure. An error here only pauses copies.
      - linters: [forbidigo]
        text: "wall-timestamp:"
        path: ^rebalance/housekeeping\.go
