# Every target does its own set-up. A machine needs only Go 1.26 and make.
SHELL := /bin/bash
.DEFAULT_GOAL := help

GO       ?= go
SEEDS    ?= 1000
SEQUENCES ?= 20
# The values of Failover.MinLease for the lifecycle matrix. 0s is the default of the library.
LEASE ?= 0s 20ms
ENGINE_SEEDS ?= 10000
FUZZ     ?= .
FUZZTIME ?= 30s
SCREENSHOT ?= docs/dashboard.png

MODULES := . adapters examples bench
# The pure packages have no I/O and no goroutines. .golangci.yml enforces this.
PURE := topology internal/control/topology internal/control/fsm internal/control/quiesce internal/version ring ring/hashring rebalance/placement rebalance/primaries \
	$(addprefix replica/internal/,diskspace engine format machine/progress protocol replication replog scrub/schedule tablestate uptime wire worklist) \
	$(addprefix replica/internal/replication/,catchup compare lag repair rounds) \
	$(addprefix replica/internal/tablestate/,history locks rowcache) replica/lock/internal/queue
MATRIX := internal/testutil/matrix
PLATFORMS := darwin/arm64 windows/amd64 linux/arm64 linux/386

BIN := $(CURDIR)/bin

# All targets share one build cache. Only the race detector and dragonboat need cgo.
export CGO_ENABLED := 0

# Most tests write files but never lose power, so they use shared memory if it has 4 GB free.
RAM_DIR = $(shell awk '$$2 == "/dev/shm" && $$4 !~ /noexec/' /proc/mounts 2>/dev/null | grep -q . && \
	df -Pk /dev/shm | awk 'NR == 2 && $$4 > 4000000 { print $$6 }')
unit race race-short sim matrix mutations: export TMPDIR := $(or $(RAM_DIR),$(TMPDIR),/tmp)

# Fewer garbage collections make the simulator about a quarter faster.
vet unit sim matrix mutations: export GOGC ?= 400

# The tests of replica take longest. In reverse order they start early instead of running alone at the end.
PACKAGES = $(GO) list ./... | sort -r
# except removes directories of the root module from a list of packages.
except = grep -vxF "$$(printf 'github.com/skshohagmiah/clusterkit/%s\n' $(1))"

.PHONY: help demo test test-long lint sim matrix mutations fuzz bench bench-peers bench-report faults jepsen upgrade attack monitoring page kubernetes \
	compose-up compose-down clean vet unit race test-portable test-peers test-gin test-sqlite cross test-wine image bin/bench \
	bin/server-side bin/publish bin/peers/bench api api-record check race-short

help: ## list the targets
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 15

demo: bin/bench ## start five nodes, put a table under load, and kill two nodes (KEEP=1 leaves cluster and load running)
	@bin/bench demo $(if $(KEEP),-keep)

# Tests

check: vet lint ## run gofmt, go vet, the API check and the linters

test: vet unit ## check formatting, run go vet and run the short tests

vet:
	@unformatted=$$(gofmt -l $$(git ls-files -co --exclude-standard '*.go')); \
		if [ -n "$$unformatted" ]; then echo "these files need gofmt:"; echo "$$unformatted"; exit 1; fi
	@for module in $(MODULES); do echo "vet: $$module"; (cd $$module && $(GO) vet ./...) || exit 1; done
	@echo "vet: the test build of make upgrade"; $(GO) vet -tags clusterkit_next ./internal/version ./internal/control/fsm ./raftstore

# Most tests wait for nodes and use little CPU, so more of them run concurrently than there are cores.
unit:
	@for module in $(MODULES); do echo "tests: $$module"; \
		(cd $$module && $(GO) test -short -vet=off -p 4 -parallel 6 -timeout 10m $$($(PACKAGES))) || exit 1; done

# Several of these suites measure time, CPU or memory, so they run one at a time. A failure does not stop the others.
test-long: ## run the long suites, and those that need an idle machine; faults and attack need root
	@$(MAKE) --no-print-directory -j1 --keep-going SCREENSHOT=bin/dashboard.png \
		race test-portable test-peers test-gin test-sqlite cross release-check sim matrix mutations faults upgrade monitoring attack page

# With cgo, pebble includes zstd. No test uses it, and optimizing it takes almost a minute.
race race-short: export CGO_ENABLED := 1
race race-short: export CGO_CFLAGS := -O0
# Overwriting shadow memory is a fifth faster than remapping it in virtual machines, where page faults are slow.
race race-short: export GORACE := clear_shadow_mmap_threshold=33554432 atexit_sleep_ms=0 $(GORACE)
race:
	@$(GO) vet -race ./internal/testutil/bubble ./internal/transport/rawconn # Only these packages have files for race builds.
	@for module in $(MODULES); do echo "tests with the race detector: $$module"; \
		(cd $$module && $(GO) test -race -vet=off -timeout 60m \
			$$($(PACKAGES) | $(call except,$(PURE) $(MATRIX)))) || exit 1; done
	@$(GO) test -race -short -vet=off -timeout 30m ./$(MATRIX)

# The simulators and these tests take longest. make test runs them without the detector, and make race with it.
SLOW_WITH_RACE := Docs_ Readme_ Garbage_ExpiresWithoutReads Watch_ManyWatches Backup_SurvivesFailoverAndSplits \
	Reconcile_RepeatsNoCall Reconcile_ScansMoreKeys Reconcile_DoesNotParkKeyAfterUnrelatedKills Reconcile_ParksKeyThatWritesItself \
	Copy_AdaptsToTheLink Rebuild_DeletesTheOldStore Watermarks_LargePartition Scrub_KeepsItsRate Volatile_ReclaimsOverwrittenValues \
	Reconcile_HandlesChangesWhileARescan RecoveryCost_ Load_SkewedTenants Load_RelievesANode Plan_RulesDoNotUndo BalanceByCount_
race-short:
	@echo "short tests of the library with the race detector"
	@$(GO) test -race -short -vet=off -p 3 -timeout 15m -skip "^Test($$(echo $(SLOW_WITH_RACE) | tr ' ' '|'))" \
		$$($(PACKAGES) | $(call except,$(PURE) replica/internal/sim internal/testutil/sim $(MATRIX)))

# These tests use real sockets and a real disk. Race builds never contain raw TCP calls, so the detector is off.
test-portable: export CLUSTERKIT_IO_URING := off
test-portable: export CLUSTERKIT_RAW_TCP := off
test-portable:
	@echo "tests without io_uring and raw TCP calls"
	@$(GO) test -count=1 -short -vet=off -timeout 10m \
		./replica ./replica/internal/{wal,server} ./internal/transport/rawconn ./internal/node/... ./client
	@$(GO) test -count=1 -vet=off -timeout 10m ./cmd/clusterkit

# The dependencies of bench/peers take minutes to compile, so make test leaves that module out.
test-peers: export CGO_ENABLED := 1
test-peers: export CGO_CFLAGS := -O0
test-peers:
	@echo "vet and tests: bench/peers"
	@cd bench/peers && $(GO) vet -race ./... && $(GO) test -race -vet=off -count=1 -timeout 15m ./...

# gin has many dependencies, so its test is in a module that make test leaves out.
test-gin:
	@echo "tests: examples/interop/gin"
	@$(GO) test -C examples/interop/gin -tags nomsgpack -count=1 ./...

# SQLite and badger are slow to compile, so make test leaves their module out. The script runs real processes.
test-sqlite:
	@echo "vet and tests: examples/sqlite"
	@cd examples/sqlite && $(GO) vet ./... && $(GO) test -vet=off -count=1 -timeout 15m ./... && ./run.sh

# The compiled code never runs, so the compiler skips optimization and debug information.
cross: ## compile and vet everything for macOS, Windows, and Linux on arm64 and 386
	@for platform in $(PLATFORMS); do for module in $(MODULES); do echo "vet for $$platform: $$module"; \
		(cd $$module && GOOS=$${platform%/*} GOARCH=$${platform#*/} $(GO) vet -gcflags='all=-N -l -dwarf=false' ./...) || exit 1; done; done

test-wine: ## run the Windows builds of the tests under Wine (WINE_PACKAGES=patterns); see docs/platforms.md
	@GO=$(GO) scripts/test-wine.sh $(WINE_PACKAGES)

lint: bin/golangci-lint ## check the exported API, and run the linters of .golangci.yml on every module
	@status=0; for module in $(MODULES) bench/peers examples/sqlite; do \
		echo "lint: $$module"; (cd $$module && $(BIN)/golangci-lint run --allow-parallel-runners ./...) || status=1; \
	done; exit $$status

sim: ## run the model checkers and the simulators (SEEDS=n, ENGINE_SEEDS=n); SEED=n or ENGINE_SEED=n traces one history
ifneq ($(ENGINE_SEED),)
	@$(GO) test -count=1 -v -run TestHistories_KeepAllGuarantees ./replica/internal/sim -args -seed $(ENGINE_SEED)
else ifneq ($(SEED),)
	@$(GO) test -count=1 -timeout 10m -v -run '^(TestSimulation|TestLossyNetworks)$$' ./internal/testutil/sim -args -seed $(SEED)
else
	@$(GO) test -count=1 -timeout 15m ./internal/control/lease $(addprefix ./,$(PURE))
	@$(GO) test -count=1 -timeout 15m -run TestLoad_SkewedTenants ./rebalance -args -all-loads
	@$(GO) test -count=1 -timeout 15m -run TestPlannedMoves ./$(MATRIX)
	@$(GO) test -count=1 -timeout 30m -run 'TestSimulation|TestLossyNetworks|TestScripts' ./internal/testutil/sim -args -seeds $(SEEDS)
	@$(GO) test -count=1 -timeout 15m -run TestRandomFaults ./replica/internal/combiner -args -seeds $(ENGINE_SEEDS)
	@$(GO) test -count=1 -timeout 60m ./replica/internal/sim -args -seeds $(ENGINE_SEEDS)
endif

matrix: ## run the lifecycle matrix on all cluster sizes, and random sequences of events (SEQUENCES=n), for each LEASE; SEED=n replays one
ifneq ($(SEED),)
	@for lease in $(LEASE); do $(GO) test -count=1 -v -run TestSequences ./$(MATRIX) -args -seed $(SEED) -lease $$lease || exit 1; done
else
	@for lease in $(LEASE); do $(GO) test -count=1 -timeout 60m ./$(MATRIX) -args -sequences $(SEQUENCES) -lease $$lease || exit 1; done
endif

mutations: ## revert known fixes one at a time, and check that the lifecycle matrix finds each defect
	@$(GO) test -count=1 -timeout 30m -v -run TestMutations ./$(MATRIX) -args -mutate

fuzz: ## run every fuzz target for 30 s (FUZZTIME=duration, FUZZ=regexp)
	@failed=; for module in . examples; do \
		list=$$(cd $$module && $(GO) test -list '^Fuzz' ./...) || { echo "$$list"; exit 1; }; \
		while read -r package name; do \
			echo "$$package $$name"; \
			(cd $$module && $(GO) test -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) $$package </dev/null) || failed+=" $$name"; \
		done < <(echo "$$list" | awk '/^Fuzz/ { name[n++] = $$1 } /^ok/ { for (i = 0; i < n; i++) print $$2, name[i]; n = 0 }' | grep -E '$(FUZZ)'); \
	done; if [ -n "$$failed" ]; then echo "these targets failed:$$failed"; exit 1; fi

# The harness; see bench/README.md.

bench: bin/bench ## measure this machine in two minutes, and write bin/report.html (ARGS=-help lists other benchmarks)
	@bin/bench $(ARGS)

bench-peers: bin/peers/bench ## like bench, with etcd, dragonboat and Redis in the same report
	@bin/peers/bench $(ARGS)

bench-report: bin/bench bin/publish bin/peers/bench ## measure the figures of the manual, and rewrite its tables; takes an hour (ONLY=steps)
	@bench/report.sh $(ONLY)

faults: bin/bench ## inject process, network and disk faults; needs root (ONLY=names, SEED=n, ARGS=-all)
	@bin/bench faults $(if $(ONLY),-only $(ONLY)) $(if $(SEED),-seed $(SEED)) $(ARGS)

jepsen: bin/bench ## check histories under faults for linearizability; ends within 20 minutes (ARGS='-budget 1h')
	@bin/bench jepsen $(ARGS)

upgrade: bin/bench ## upgrade a cluster under writes to a test build with a newer format (TIMING=false ignores slow writes)
	@$(GO) test -tags clusterkit_next -count=1 -run 'ClusterVersion|NextBuild' ./internal/control/fsm ./raftstore
	@bin/bench upgrade $(if $(TIMING),-check=$(TIMING),-check) $(if $(SEED),-seed $(SEED))

# Tests with outside tools

attack: bin/server-side ## test the threats of docs/security.md on real processes; needs root (ONLY=regexp)
	@$(GO) test -count=1 -timeout 5m $(if $(ONLY),-run '$(ONLY)') -v ./internal/lab/attack -args -node $(BIN)/server-side | \
		grep -Ev '^=== '; exit $${PIPESTATUS[0]}

monitoring: bin/server-side ## test the alert rules with promtool and a real Prometheus
	@mkdir -p bin/prometheus
	@command -v prometheus promtool >/dev/null || [ -x bin/prometheus/usr/bin/promtool ] || \
		{ (cd bin/prometheus && apt-get download prometheus && dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x ./usr/bin) >bin/prometheus/log 2>&1 || true; }
	@export PATH=$$PATH:$(BIN)/prometheus/usr/bin; \
	if ! command -v promtool >/dev/null; then echo "skipped: Prometheus is not installed and could not be downloaded; see bin/prometheus/log"; exit 0; fi; \
	cd deploy/monitoring && promtool check config prometheus.yml && promtool test rules *_test.yml && \
	$(GO) test -count=1 -timeout 5m . -args -node $(BIN)/server-side -prometheus $$(command -v prometheus)

page: ## test the dashboard in Chromium, and update the screenshot in docs (SCREENSHOT=file)
	@$(GO) test -count=1 -timeout 5m -run '^TestPage' -v ./http -args -screenshot $(abspath $(SCREENSHOT)) | \
		grep -Ev '^=== '; exit $${PIPESTATUS[0]}

kubernetes: ## test deploy/kubernetes on a real control plane; needs root and Docker, and 30 minutes at first (KEEP=1)
	@mkdir -p bin/kubernetes/image/data
	@cp examples/server-side/Dockerfile bin/kubernetes/image
	@$(GO) build -C examples -o $(BIN)/kubernetes/image/server-side ./server-side
	@$(GO) build -o bin/kubernetes/image/clusterkit ./cmd/clusterkit
	@$(GO) build -C bench -o $(BIN)/kubernetes/image/kubernetes .
	@bin/kubernetes/image/kubernetes kubernetes $(if $(KEEP),-keep)

# Releases; see CONTRIBUTING.md.

VERSION = v$(shell sed -n 's/^const Release = "\(.*\)"/\1/p' internal/version/version.go)
DIST_PLATFORMS ?= $(foreach os,linux darwin windows,$(os)/amd64 $(os)/arm64)

.PHONY: release-check dist

release-check: ## serve this checkout as a release from a file proxy, and use it from new modules
	@scripts/release-check.sh $(VERSION)

dist: ## build the CLI archives and their checksums in bin/dist (TAG=v0.1.0, DIST_PLATFORMS=linux/amd64)
	@[ "$$TAG" = "" ] || [ "$$TAG" = $(VERSION) ] || \
		{ echo "the tag is $$TAG, but the source has version $(VERSION); change the tag or internal/version.Release" >&2; exit 1; }
	@scripts/dist.sh $(VERSION) $(DIST_PLATFORMS)

# Containers

COMPOSE = $(if $(shell docker compose version 2>/dev/null),docker compose,docker-compose) -p clusterkit -f examples/server-side/docker-compose.yml

compose-up: image ## start five nodes of examples/server-side in containers, with new certificates and keys
	@examples/server-side/secrets.sh bin/secrets
	@$(COMPOSE) up -d
	@for id in $$($(COMPOSE) ps -q); do for try in {1..120}; do \
		state=$$(docker inspect -f '{{.State.Health.Status}}' $$id); [ "$$state" = healthy ] && continue 2; sleep 0.5; \
	done; docker logs --tail 20 $$id; echo "a node is $$state after a minute; its log is above" >&2; exit 1; done
	@echo "Five nodes are healthy. Dashboards: http://localhost:8081/ui to :8085/ui. Stores: http://localhost:8181 to :8185."
	@echo "  curl -X POST localhost:8181/kv/set -d '{\"key\":\"user:789\",\"value\":\"Jane Doe\"}'"
	@echo "  curl localhost:8185/kv/get?key=user:789"
	@echo "  curl -H \"Authorization: Bearer \$$(sed -n s/AUTH_TOKEN=//p bin/secrets/nodes.env)\" -X POST localhost:8081/nodes/node-3/drain"

compose-down: ## remove these containers with their volumes, image and keys
	@$(COMPOSE) down -v --rmi all
	@rm -rf bin/secrets

image:
	@mkdir -p bin/image/data
	@$(GO) build -C examples -trimpath -ldflags='-s -w' -o $(BIN)/image/server-side ./server-side
	@$(GO) build -trimpath -ldflags='-s -w' -o bin/image/clusterkit ./cmd/clusterkit
	@docker build -q -t clusterkit-server-side -f examples/server-side/Dockerfile bin/image

# Programs. The first three are phony because go build knows when they are up to date.

bin/bench:
	@$(GO) build -C bench -o $(CURDIR)/$@ .

bin/publish:
	@$(GO) build -C bench -o $(CURDIR)/$@ ./publish

bin/server-side:
	@$(GO) build -C examples -o $(CURDIR)/$@ ./server-side

bin/peers/bench: bin/peers/etcd bin/peers/nats-server bin/peers/redis
	@CGO_ENABLED=1 $(GO) build -C bench/peers -o $(CURDIR)/$@ .

bin/golangci-lint: internal/tools/go.mod
	@echo "building golangci-lint; the first build takes several minutes"
	@$(GO) build -C internal/tools -o $(CURDIR)/$@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

bin/peers/etcd: bench/peers/servers/go.mod
	@$(GO) build -C bench/peers/servers -o $(CURDIR)/$@ go.etcd.io/etcd/server/v3

bin/peers/nats-server: bench/peers/servers/go.mod
	@$(GO) build -C bench/peers/servers -o $(CURDIR)/$@ github.com/nats-io/nats-server/v2

# This rule unpacks Debian's packages, because installing them would start Redis as a service.
bin/peers/redis:
	@mkdir -p $@.new && cd $@.new && apt-get -o APT::Sandbox::User=root download -qq redis-server redis-tools libjemalloc2 liblzf1 libatomic1 && \
		for f in *.deb; do dpkg-deb --fsys-tarfile $$f | tar -x --transform='s|.*/||' --wildcards './usr/bin/redis-*' './usr/lib/*.so*' 2>/dev/null; done; \
		rm -f *.deb; [ -x redis-server ] && mv ../redis.new ../redis || echo "Redis is unavailable: its Debian packages could not be downloaded"

clean: ## remove everything that was built
	@rm -rf bin
