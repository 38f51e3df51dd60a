# Run with "make lint". tools/go.mod pins the version of golangci-lint.
# All modules share this file, and paths are relative to it.
version: "2"

run:
  relative-path-mode: cfg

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
    - depguard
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
    # The import rules. ARCHITECTURE.md shows the layers.
    # A package path matches as a prefix, unless it ends in "$".
    depguard:
      rules:
        pure:
          list-mode: lax
          files:
            - ${base-path}/{topology,http/api,internal/control/fsm,internal/control/topology,internal/version,ring,rebalance/placement,rebalance/primaries}/**
            - ${base-path}/replica/lock/internal/queue/**
            - ${base-path}/internal/control/{admission,membership,quiesce}/**
            - ${base-path}/replica/internal/{diskspace,engine,format,kv,machine/progress,protocol,replication,replog,scrub/schedule,tablestate,uptime,wire,worklist}/**
            - "!$test"
          allow:
            - github.com/skshohagmiah/clusterkit/internal/control/fsm
            - github.com/skshohagmiah/clusterkit/internal/control/topology
            - github.com/skshohagmiah/clusterkit/internal/util/textcheck
            - github.com/skshohagmiah/clusterkit/internal/version
            - github.com/skshohagmiah/clusterkit/replica/internal/format
            - github.com/skshohagmiah/clusterkit/replica/internal/kv
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/replication
            - github.com/skshohagmiah/clusterkit/replica/internal/replog
            - github.com/skshohagmiah/clusterkit/replica/internal/tablestate
            - github.com/skshohagmiah/clusterkit/replica/internal/uptime
            - github.com/skshohagmiah/clusterkit/replica/internal/wire
            - github.com/skshohagmiah/clusterkit/replica/internal/worklist
            - github.com/skshohagmiah/clusterkit/ring
            - github.com/skshohagmiah/clusterkit/topology
          deny:
            - {pkg: context, desc: &pure "a pure package has no I/O, randomness, logging or concurrency"}
            - {pkg: crypto/rand, desc: *pure}
            - {pkg: golang.org/x/sys, desc: *pure}
            - {pkg: log, desc: *pure}
            - {pkg: math/rand, desc: *pure}
            - {pkg: net, desc: *pure}
            - {pkg: os, desc: *pure}
            - {pkg: sync, desc: *pure}
            - {pkg: syscall, desc: *pure}
            - {pkg: github.com/skshohagmiah/clusterkit, desc: a pure package imports only pure packages}

        components:
          files:
            - ${base-path}/{gossip,hooks,http,raftstore,rebalance,internal/control/lease,internal/transport/peer}/**
            - "!$test"
          deny:
            - pkg: github.com/skshohagmiah/clusterkit$
              desc: &component components are independent of each other and of the layers above; connect them in internal/node
            - {pkg: github.com/skshohagmiah/clusterkit/gossip$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/hooks$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/http$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/config$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/control/lease$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/control/ownership$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/node$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/transport/peer$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/raftstore$, desc: *component}
            - {pkg: github.com/skshohagmiah/clusterkit/rebalance$, desc: *component}

        node-parts:
          files: [$all, "!${base-path}/internal/node/**"]
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/internal/node/, desc: only internal/node uses its subpackages}
        node-order:
          files: ["${base-path}/internal/node/{join,listen}/**"]
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/internal/node$, desc: &node imports point from node to join to listen}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/node/join, desc: *node}
        raftstore-parts:
          files: ["${base-path}/raftstore/internal/**"]
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/raftstore, desc: disk and transport are independent; connect them in raftstore}
        raft-log-owner:
          files: ["${base-path}/raftstore/**", "!$test", "!${base-path}/raftstore/internal/disk/**"]
          deny:
            - {pkg: github.com/hashicorp/raft-boltdb, desc: &bolt only raftstore/internal/disk opens the log file}
            - {pkg: go.etcd.io/bbolt, desc: *bolt}

        # The layers of tables, from the top. Each rule lists the packages of tables that its layer may import.
        tables-api:
          files: ["${base-path}/replica/internal/**", "!$test"]
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit$, desc: &host tables reach their node only through internal/tablehost}
            - {pkg: github.com/skshohagmiah/clusterkit/hooks, desc: *host}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/node, desc: *host}
            - {pkg: github.com/skshohagmiah/clusterkit/replica$, desc: the typed API is the top layer}
        tables-http:
          list-mode: lax
          files: ["${base-path}/replica/internal/tablehttp/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/combiner
            - github.com/skshohagmiah/clusterkit/replica/internal/policy
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/rawtable
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/internal/watch
          deny: &tables
            - {pkg: github.com/skshohagmiah/clusterkit/replica, desc: imports point down; see the layers of tables in ARCHITECTURE.md}
        tables-locks:
          list-mode: lax
          files: ["${base-path}/replica/lock/*.go", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica$
            - github.com/skshohagmiah/clusterkit/replica/internal/rawtable
            - github.com/skshohagmiah/clusterkit/replica/internal/router
            - github.com/skshohagmiah/clusterkit/replica/internal/service
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/lock/internal/queue
          deny: *tables
        tables-machines:
          list-mode: lax
          files: ["${base-path}/replica/internal/machine/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/engine
            - github.com/skshohagmiah/clusterkit/replica/internal/format
            - github.com/skshohagmiah/clusterkit/replica/internal/kv
            - github.com/skshohagmiah/clusterkit/replica/internal/machine/
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/router
            - github.com/skshohagmiah/clusterkit/replica/internal/server
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/internal/tablestate
          deny: *tables
        tables-stats:
          list-mode: lax
          files: ["${base-path}/replica/internal/stats/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/engine
            - github.com/skshohagmiah/clusterkit/replica/internal/kv
            - github.com/skshohagmiah/clusterkit/replica/internal/machine
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/replication
            - github.com/skshohagmiah/clusterkit/replica/internal/replog
            - github.com/skshohagmiah/clusterkit/replica/internal/scrub
            - github.com/skshohagmiah/clusterkit/replica/internal/server
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/internal/tablestate
          deny: *tables
        tables-scrub:
          list-mode: lax
          files: ["${base-path}/replica/internal/scrub/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/engine
            - github.com/skshohagmiah/clusterkit/replica/internal/format
            - github.com/skshohagmiah/clusterkit/replica/internal/kv
            - github.com/skshohagmiah/clusterkit/replica/internal/replication/compare
            - github.com/skshohagmiah/clusterkit/replica/internal/scrub/schedule
            - github.com/skshohagmiah/clusterkit/replica/internal/server
          deny: *tables
        tables-calls:
          list-mode: lax
          files: ["${base-path}/replica/internal/rawtable/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/combiner
            - github.com/skshohagmiah/clusterkit/replica/internal/policy
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/router
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/internal/watch
          deny: *tables
        tables-router-users:
          list-mode: lax
          files: ["${base-path}/replica/internal/{backup,combiner,reconcile,watch}/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/policy
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/replog
            - github.com/skshohagmiah/clusterkit/replica/internal/router
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/internal/tracing
            - github.com/skshohagmiah/clusterkit/replica/internal/wire
          deny: *tables
        tables-router:
          list-mode: lax
          files: ["${base-path}/replica/internal/router/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/policy
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/replog
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/internal/tracing
          deny: *tables
        tables-server:
          list-mode: lax
          files: ["${base-path}/replica/internal/server/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/diskspace
            - github.com/skshohagmiah/clusterkit/replica/internal/engine
            - github.com/skshohagmiah/clusterkit/replica/internal/kv
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/replication
            - github.com/skshohagmiah/clusterkit/replica/internal/replog
            - github.com/skshohagmiah/clusterkit/replica/internal/storage
            - github.com/skshohagmiah/clusterkit/replica/internal/tablestate
            - github.com/skshohagmiah/clusterkit/replica/internal/uptime
            - github.com/skshohagmiah/clusterkit/replica/internal/wal
            - github.com/skshohagmiah/clusterkit/replica/internal/wire
          deny: *tables
        # The engine has two halves. Replication knows nothing of tables, and no component knows its host or another one.
        engine-halves:
          files: ["${base-path}/replica/internal/{format,replication}/**"]
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/replica/internal/engine, desc: &halves replication reaches the tables only through its Listener}
            - {pkg: github.com/skshohagmiah/clusterkit/replica/internal/tablestate, desc: *halves}
        engine-components:
          files:
            - ${base-path}/replica/internal/format/**
            - ${base-path}/replica/internal/replication/{catchup,compare,lag,repair,rounds}/**
            - ${base-path}/replica/internal/tablestate/{history,locks,rowcache}/**
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/replica/internal/replication, desc: &parts a component reaches its node only through its Env}
            - {pkg: github.com/skshohagmiah/clusterkit/replica/internal/tablestate, desc: *parts}
        tables-support:
          list-mode: lax
          files: ["${base-path}/replica/internal/{policy,storage,tableerr,tracing,wal}/**", "!$test"]
          allow:
            - github.com/skshohagmiah/clusterkit/replica/internal/kv
            - github.com/skshohagmiah/clusterkit/replica/internal/protocol
            - github.com/skshohagmiah/clusterkit/replica/internal/replog
            - github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage
            - github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables
            - github.com/skshohagmiah/clusterkit/replica/internal/tableerr
            - github.com/skshohagmiah/clusterkit/replica/internal/wire
          deny: *tables

        # One package wraps each third-party library. Benchmarks use such libraries to build other systems.
        raft-owner:
          files: [$all, "!$test", "!${base-path}/bench/**", "!${base-path}/raftstore/**"]
          deny:
            - {pkg: github.com/hashicorp/go-hclog, desc: &raft only raftstore imports Raft and its storage}
            - {pkg: github.com/hashicorp/go-msgpack, desc: *raft}
            - {pkg: github.com/hashicorp/raft, desc: *raft}
            - {pkg: go.etcd.io/bbolt, desc: *raft}
        memberlist-owner:
          files: [$all, "!$test", "!${base-path}/bench/**", "!${base-path}/gossip/**"]
          deny:
            - {pkg: github.com/hashicorp/memberlist, desc: only gossip imports memberlist}
        pebble-owner:
          files: [$all, "!$test", "!${base-path}/{bench,examples}/**", "!${base-path}/replica/internal/storage/**"]
          deny:
            - {pkg: github.com/cockroachdb/pebble, desc: only replica/internal/storage imports pebble}
        otter-owner:
          files: [$all, "!$test", "!${base-path}/cache/**"]
          deny:
            - {pkg: github.com/maypok86/otter, desc: only cache imports otter}
        cache:
          files: ["${base-path}/cache/**", "!$test"]
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/internal/node, desc: caches use the public API and internal/tablehost}
            - {pkg: github.com/skshohagmiah/clusterkit/replica, desc: a program with only caches must not link pebble}
        consistent-owner:
          files: [$all, "!$test", "!${base-path}/bench/**", "!${base-path}/ring/hashring/**"]
          deny:
            - {pkg: github.com/buraksezer/consistent, desc: only ring/hashring imports the consistent hash library}
        prometheus-owner:
          files: [$all, "!$test", "!${base-path}/{bench,examples}/**", "!${base-path}/http/**"]
          allow: [github.com/prometheus/client_golang/prometheus$] # Its types are part of the public API.
          list-mode: lax
          deny:
            - {pkg: github.com/prometheus/client_golang, desc: only http serves Prometheus metrics}
        opentelemetry-api:
          files: [$all, "!$test", "!${base-path}/{bench,examples}/**"]
          deny:
            - {pkg: go.opentelemetry.io/otel/sdk, desc: the application chooses the SDK}
            - {pkg: go.opentelemetry.io/otel$, desc: tracing is off unless an option sets a provider}

        no-test-support:
          files:
            - $all
            - "!$test"
            - "!${base-path}/{bench,examples,internal/lab}/**"
            - "!${base-path}/internal/testutil/**"
            - "!${base-path}/clustertest/**"
            - "!${base-path}/replica/statemachine/machinetest/**"
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/internal/testutil, desc: &support the library does not import test support}
            - {pkg: github.com/skshohagmiah/clusterkit/internal/lab, desc: *support}
            - {pkg: github.com/skshohagmiah/clusterkit/clustertest, desc: *support}
            - {pkg: github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest, desc: *support}
            - {pkg: testing, desc: *support}

        no-debug-handlers:
          files: [$all, "!$test", "!${base-path}/{bench,examples}/**"]
          deny:
            - {pkg: expvar, desc: &debug it registers handlers on the default mux of the program that embeds the library}
            - {pkg: net/http/pprof, desc: *debug}

        examples:
          list-mode: lax
          files:
            - ${base-path}/examples/**
            - "!$test"
          allow:
            - github.com/skshohagmiah/clusterkit/cache
            - github.com/skshohagmiah/clusterkit/client
            - github.com/skshohagmiah/clusterkit/examples
            - github.com/skshohagmiah/clusterkit/http/api
            - github.com/skshohagmiah/clusterkit/replica
            - github.com/skshohagmiah/clusterkit/ring
            - github.com/skshohagmiah/clusterkit/topology
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/, desc: examples import only the public API so that users can copy them}

        harness:
          list-mode: lax
          files: ["${base-path}/{bench,internal/lab}/**", "!$test"]
          allow: [github.com/skshohagmiah/clusterkit/internal/lab/]
          deny:
            - {pkg: github.com/skshohagmiah/clusterkit/internal, desc: the harness tests the library from outside}

    # Each message starts with the name of its rule. The exclusions below use that name to set the rule's scope.
    forbidigo:
      analyze-types: true
      exclude-godoc-examples: false
      forbid:
        - pattern: ^time\.(Time|Now|Since|Until|Sleep|After|AfterFunc|Tick|NewTicker|NewTimer)$
          msg: "pure-clock: a pure package has no clock; pass it a time.Duration"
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
        path: ^examples/kv/|^bench/system/\w+_machine\.go
      # Raw strings, struct tags and the output of examples cannot be wrapped.
      - linters: [lll]
        source: "`|// Output:"
      - linters: [lll]
        path: ^cmd/clusterkit/(inspect|recover|watch_test)\.go # Multi-line help text and expected output.

      # The scope of each forbidigo rule.
      - linters: [forbidigo]
        text: "(pure-clock|wall-clock|wall-timestamp|default-server):"
        path: _test\.go$|^(bench|examples)/
      - linters: [forbidigo]
        text: "pure-clock:"
        path-except: ^(topology|http/api|internal/version|internal/control/(admission|fsm|membership|quiesce|topology)|ring|rebalance/(placement|primaries)|replica/lock/internal/queue|replica/internal/(diskspace|engine|format|kv|machine/progress|protocol|replication|replog|scrub/schedule|tablestate|uptime|wire|worklist))/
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
        path: ^(http/status|internal/auth/certs/issue|internal/node/committer|raftstore/(internal/disk/backup|recover)|rebalance/loop)\.go
      # The Date field of an HTTP response, which net/http would take from the same clock.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^internal/workload/route/response\.go
      # The first fencing tokens of a cluster. Only the time orders it after an earlier cluster.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^internal/node/member\.go
      # The deadlines of tables with WallClockTTL. A jump changes when their keys expire, but the replicas still agree.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^replica/internal/(backup/restore|server/wallclock)\.go
      # The time of a command is a number in the log, and the same on every replica.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^replica/statemachine/statemachine\.go
      # A difference between the wall clock and the monotonic clock reveals a suspended machine.
      - linters: [forbidigo]
        text: "wall-clock:"
        path: ^internal/control/lease/
      # These files store, encode or display committed timestamps. A restore also starts its fencing tokens at one.
      # A wrong clock cannot lower the tokens of that cluster; see internal/control/fsm/tokens.go.
      - linters: [forbidigo]
        text: "wall-timestamp:"
        path: ^(topology/|internal/control/(fsm|topology)/|(hooks/events|http/nodes|internal/node/committer)\.go)
      # A new leader decides whether earlier failures were a mass failure. An error here only pauses copies.
      - linters: [forbidigo]
        text: "wall-timestamp:"
        path: ^rebalance/housekeeping\.go
      # The planner decides whether the cluster is still forming. An error here only changes how long it waits for more nodes.
      - linters: [forbidigo]
        text: "wall-timestamp:"
        path: ^rebalance/target\.go
