# Everything sets itself up: Go 1.26 is all a machine needs.
SHELL := /bin/bash
.DEFAULT_GOAL := help

GO      ?= go
REPLAYS := internal/sim/replay
MODULES := . examples bench
# What these need takes as long to compile as everything else: make test-long has them.
APART   := bench/peers $(REPLAYS) $(wildcard $(REPLAYS)/standins/*)
# These decide and do nothing: see arch_test.go.
PURE    := topology ring rebalance/placement replica/internal/fields replica/internal/replog replica/internal/once
TOOLS   := $(CURDIR)/tools/go.mod
NODE    := bin/server-side
KEEP    ?=
SEED    ?=
ONLY    ?=
SOAK    ?= 1h
SEEDS   ?= 1000
HISTORIES ?= 200
FUZZTIME  ?= 30s
FUZZ      ?= .
LABS    ?= 3

# As the nodes are built: what was compiled for one target serves all others. Only the race detector and dragonboat's engine use C.
export CGO_ENABLED := 0

# Nobody cuts this machine's power while tests run, and most of them write to disk: where memory has room, their files are there.
ROOM = $(shell awk '$$2 == "/dev/shm" && $$4 !~ /noexec/' /proc/mounts 2>/dev/null | grep -q . && df -Pk /dev/shm | awk 'NR == 2 && $$4 > 4000000 { print $$6 }')
unit race apart histories: export TMPDIR := $(or $(ROOM),$(TMPDIR),/tmp)

# Memory is cheaper than time: a quarter less for the simulator. Under the race detector it is not.
vet unit histories: export GOGC ?= 400

# The packages of a module, backwards: replica takes longest, and would run alone at the end.
SLOWEST_FIRST = $(GO) list ./... | sort -r

REPLAY   = $(or $(SEED),$(if $(findstring -,$(SEEDS)),$(SEEDS)))

.PHONY: help demo test test-long lint unit race apart sim histories replay fuzz jepsen bench-kv faults faults-long soak bench bench-quick bench-calm bench-moves bench-idle bench-failover bench-scale node image compose-up compose-down clean

help: ## list the targets
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 18

demo: node ## five real nodes, real data, kill -9, the failover timed and shown (KEEP=1 leaves them running)
	@$(GO) build -o bin/demo ./lab/demo
	@bin/demo -node $(NODE) $(if $(KEEP),-keep)

node:
	@mkdir -p bin
	@$(GO) build -C examples -o $(CURDIR)/$(NODE) ./server-side

test: vet unit ## what must hold, in minutes: formatting, vet, tests

vet:
	@out=$$(gofmt -l $$(git ls-files -co --exclude-standard '*.go')); if [ -n "$$out" ]; then echo "gofmt differs:"; echo "$$out"; exit 1; fi
	@for m in $(MODULES); do echo "vet: $$m"; (cd $$m && $(GO) vet ./...) || exit 1; done

# Most tests wait for real nodes, and not for a processor: more of them run at once than there are processors.
unit:
	@for m in $(MODULES); do echo "tests: $$m"; (cd $$m && $(GO) test -short -vet=off -p 4 -parallel 6 -timeout 5m $$($(SLOWEST_FIRST))) || exit 1; done

test-long: race apart sim ## the rest, which CI runs as well: staticcheck, the race detector on everything, real processes, explorers, long histories, the modules that make test leaves out

STATICCHECK := $(CURDIR)/bin/staticcheck

# Not by go tool, which would compile the standard library once more.
$(STATICCHECK): $(TOOLS)
	@CGO_ENABLED=0 $(GO) build -modfile=$(TOOLS) -o $@ honnef.co/go/tools/cmd/staticcheck

lint: vet $(STATICCHECK) ## gofmt everywhere; go vet and staticcheck
	@for m in $(MODULES); do echo "staticcheck: $$m"; (cd $$m && $(STATICCHECK) ./...) || exit 1; done

# It reads every module below this directory, and files instead of packages:
# without the tag purego it misses the assembly of the lease's clock.
.PHONY: gosec
gosec: ## gosec in every module, but for tests; an exception is #nosec with its rule and a reason; takes minutes to build at first
	@$(GO) run github.com/securego/gosec/v2/cmd/gosec@v2.30.0 -terse -color=false -tags purego -nosec-require-rules -nosec-require-justification ./...

# One build serves staticcheck, vet and tests.
race apart: export CGO_ENABLED := 1
# With C pebble brings zstd, which no test uses, and which takes most of a minute to optimize.
race apart: export CGO_CFLAGS := -O0

# The detector forgets what it knew of a large object by mapping fresh pages. To overwrite them
# takes a fifth less where page faults are dear, as in virtual machines. Nor need it linger at exit.
race apart: export GORACE := clear_shadow_mmap_threshold=33554432 atexit_sleep_ms=0 $(GORACE)

# All but the pure packages, in which nothing runs beside anything else. The tests of the examples and of
# the benchmarks wait most of the time, and do that together.
race: $(STATICCHECK)
	@for m in $(MODULES); do echo "staticcheck: $$m"; \
		(cd $$m && GOGC=400 GOFLAGS="$$GOFLAGS -race" $(STATICCHECK) ./...) || exit 1; done
	@$(GO) vet -race ./internal/bubble ./internal/quick # no other files differ from what make vet sees
	@$(MAKE) --no-print-directory race-in-.
	@$(MAKE) --no-print-directory -j2 race-in-examples race-in-bench

race-in-%: export CGO_ENABLED := 1
race-in-%:
	@echo "tests with the race detector: $*"
	@cd $* && $(GO) test -race -vet=off -timeout 10m $$($(SLOWEST_FIRST) | grep -vxF "$$(printf 'github.com/skshohagmiah/clusterkit/%s\n' $(PURE))")

# The cache of results does not know of the simulator, which a test of it builds.
apart: $(STATICCHECK)
	@for m in $(APART); do echo "vet, staticcheck and tests: $$m"; \
		(cd $$m && GOGC=400 $(GO) vet -race ./... && GOGC=400 GOFLAGS="$$GOFLAGS -race" $(STATICCHECK) ./... && $(GO) test -race -vet=off -count=1 -timeout 30m ./...) || exit 1; done

sim: $(if $(REPLAY),replay,histories) ## 1,000 seeded histories of the whole cluster, and every order of events of leases and of replicated logs; SEED=n or SEEDS=a-b replays exactly (ORDER=n, ORDERS=n: other orders of events)

histories:
	@$(GO) test -count=1 -timeout 10m ./internal/lease $(addprefix ./,$(PURE))
	@cd examples && $(GO) test -count=1 -timeout 10m -run TestPlannedMoves ./own-storage
	@$(GO) test -count=1 -timeout 30m -run 'TestSimulation|TestLossyNetworks|TestScripts' ./internal/sim -args -seeds $(SEEDS)

replay:
	@$(GO) run -C $(REPLAYS) . -seeds $(REPLAY) $(if $(ORDER),-order $(ORDER)) $(if $(ORDERS),-orders $(ORDERS))

fuzz: ## every fuzz target for FUZZTIME (30s); what it finds goes into testdata/fuzz, which make test runs (FUZZ=regexp picks targets)
	@failed=; for m in . examples; do \
		go_list=$$(cd $$m && $(GO) test -list '^Fuzz' ./...) || { echo "$$go_list"; exit 1; }; \
		while read -r pkg name; do \
			echo "$$pkg $$name"; (cd $$m && $(GO) test -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) $$pkg </dev/null) || failed+=" $$name"; \
		done < <(echo "$$go_list" | awk '/^Fuzz/ { name[n++] = $$1 } /^ok/ { for (i = 0; i < n; i++) print $$2, name[i]; n = 0 }' | grep -E '$(FUZZ)'); \
	done; if [ -n "$$failed" ]; then echo "these targets found something:$$failed"; exit 1; fi

jepsen: ## 200 histories of 20 s of real processes under faults, each linearizable; a client that breaks a rule is caught (HISTORIES=n, LABS=n clusters at a time)
	@cd bench && $(GO) run ./kvlab jepsen -store sync -histories $(HISTORIES) -labs $(LABS) -length 20s
	@cd bench && $(GO) run ./kvlab jepsen -store server-side -histories $$(( ($(HISTORIES) + 7) / 8 )) -labs $(LABS) -length 20s
	@cd bench && $(GO) run ./kvlab jepsen -store sync -histories 8 -length 20s -broken

faults: bin/faults ## a selection of faults on real processes on hosts of their own, in some minutes; needs root (ONLY=names, SEED=n); writes docs/faults.md
	@bin/faults -node $(NODE) -table docs/faults.md $(if $(ONLY),-only $(ONLY)) $(if $(SEED),-seed $(SEED))

faults-long: bin/faults ## the same with all faults
	@bin/faults -node $(NODE) -table docs/faults.md -long $(if $(SEED),-seed $(SEED))

.PHONY: attack
attack: node ## docs/security.md's table on real processes on hosts of their own: strangers, stolen keys, other accounts; needs root (ONLY=regexp)
	@$(GO) test -count=1 -timeout 5m $(if $(ONLY),-run '$(ONLY)') -v ./lab/attack -args -node $(CURDIR)/$(NODE) | grep -Ev '^=== '; exit $${PIPESTATUS[0]}

.PHONY: monitoring
monitoring: node ## alert rules under promtool, and under a real Prometheus while nodes die; takes Debian's package where there is none
	@mkdir -p bin/prometheus
	@command -v prometheus promtool >/dev/null || [ -x bin/prometheus/usr/bin/promtool ] || \
		{ (cd bin/prometheus && apt-get download prometheus && dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x ./usr/bin) >bin/prometheus/log 2>&1 || true; }
	@export PATH=$$PATH:$(CURDIR)/bin/prometheus/usr/bin; \
	if ! command -v promtool >/dev/null; then echo "not tested: neither Prometheus nor Debian's package of it is here (bin/prometheus/log)"; exit 0; fi; \
	cd deploy/monitoring && promtool check config prometheus.yml && promtool test rules alerts_test.yml certificates_test.yml && \
	$(GO) test -count=1 -timeout 5m . -args -node $(CURDIR)/$(NODE) -prometheus $$(command -v prometheus)

.PHONY: page
page: ## the dashboard in a real Chromium: ten tabs, a cut network, a sleeping laptop, a proxy, a hundred nodes; makes the screenshot of the README
	@$(GO) test -count=1 -timeout 5m -run '^TestPage' -v ./http -args -screenshot $(CURDIR)/docs/dashboard.png | grep -Ev '^=== '; exit $${PIPESTATUS[0]}

soak: bin/faults ## an hour of random faults on five processes: nothing lost, all agree, nothing leaks; needs root (SOAK=10m, SEED=n); writes docs/faults.md
	@bin/faults -node $(NODE) -table docs/faults.md -soak $(SOAK) $(if $(SEED),-seed $(SEED))

bench-kv: ## operations per second and latency of the example stores against their bars; writes bench/results/kv.txt (BEFORE=commit: side by side with that one)
ifdef BEFORE
	@set -o pipefail; bench/before.sh $(BEFORE) | tee bench/results/before.txt
else
	@set -o pipefail; cd bench && $(GO) run ./kvlab bench -store all | tee results/kv.txt
endif

.PHONY: bench-tables
bench-tables: ## operations per second and latency of a replica.Table on five nodes (VOLATILE=1: in memory)
	@cd bench && $(GO) run ./tables $(if $(VOLATILE),-volatile)

.PHONY: bench-rest bench-return
bench-rest: ## what 1,024 partitions of a replica.Table cost a node at rest, beside 64
	@cd bench && $(GO) run ./tables -rest -length 15s

bench-return: ## what a node with 1 GB is sent when it was away for ten seconds; takes 10 GB of memory (STATE=MB)
	@$(GO) test -count 1 -v -run TestReturnCopiesLittle ./replica -state $(or $(STATE),1000)

.PHONY: loss
loss: ## 16 rounds of faults on real processes of async: what is missing afterwards, against what was reported (ROUNDS=n)
	@cd bench && $(GO) run ./kvlab loss -store async -histories $(or $(ROUNDS),16) -length 20s

COMPOSE = $(if $(shell docker compose version 2>/dev/null),docker compose,docker-compose) -p clusterkit -f examples/server-side/docker-compose.yml

image:
	@mkdir -p bin/image/data
	@$(GO) build -C examples -trimpath -ldflags='-s -w' -o $(CURDIR)/bin/image/server-side ./server-side
	@$(GO) build -trimpath -ldflags='-s -w' -o bin/image/clusterkit ./cmd/clusterkit
	@docker build -q -t clusterkit-server-side -f examples/server-side/Dockerfile bin/image

.PHONY: kubernetes
kubernetes: ## deploy/kubernetes on a real control plane and kubelet on this machine, under writes; needs root and Docker; builds Kubernetes for half an hour at first (KEEP=1 leaves it running)
	@mkdir -p bin/kubernetes/image/data
	@cp examples/server-side/Dockerfile bin/kubernetes/image
	@$(GO) build -C examples -o $(CURDIR)/bin/kubernetes/image/server-side ./server-side && \
		$(GO) build -o bin/kubernetes/image/clusterkit ./cmd/clusterkit && $(GO) build -C bench -o $(CURDIR)/bin/kubernetes/image/kubernetes ./kubernetes
	@bin/kubernetes/image/kubernetes $(if $(KEEP),-keep)

compose-up: image ## make certificates and keys, and start five server-side nodes in containers, with volumes, health checks and published ports
	@examples/server-side/secrets.sh bin/secrets
	@$(COMPOSE) up -d
	@for id in $$($(COMPOSE) ps -q); do for try in {1..120}; do \
		state=$$(docker inspect -f '{{.State.Health.Status}}' $$id); [ "$$state" = healthy ] && continue 2; sleep 0.5; \
	done; docker logs --tail 20 $$id; echo "a node is $$state after a minute; its log is above" >&2; exit 1; done
	@echo "five nodes are well: dashboards at http://localhost:8081/ui to :8085/ui, keys at http://localhost:8181 to :8185"
	@echo "  curl -X POST localhost:8181/kv/set -d '{\"key\":\"user:789\",\"value\":\"Jane Doe\"}'"
	@echo "  curl localhost:8185/kv/get?key=user:789"
	@echo "  curl -H \"Authorization: Bearer \$$(sed -n s/AUTH_TOKEN=//p bin/secrets/nodes.env)\" -X POST localhost:8081/nodes/node-3/drain"

compose-down: ## end these containers, and remove them, their volumes, their image and their keys
	@$(COMPOSE) down -v --rmi all
	@rm -rf bin/secrets

bench: bin/failover ## every bar of the README on this machine, in half an hour; writes bench/results
	@set -o pipefail; bin/failover -node $(NODE) -raw bench/results/micro.txt | tee bench/results/bars.txt

bench-quick: bin/failover ## the same with a few runs each, in three minutes; for development
	@bin/failover -node $(NODE) -kills 4 -stops 3 -joins 2 -moves 20 -idle 30s -calm 30s -rounds 10

bench-calm: bin/failover ## five minutes of two busy loops per core, during which nobody may be failed over
	@bin/failover -node $(NODE) -only calm

bench-moves: bin/failover ## how long a planned move of a primary keeps writes waiting
	@bin/failover -node $(NODE) -only moves

bench-idle: bin/failover ## what a node costs that has nothing to do
	@bin/failover -node $(NODE) -only idle

# Every system, but Redis and NATS in one setting each: their failovers take long.
QUICKEST := ClusterKit|etcd|dragonboat|memberlist|NATS.*defaults|Redis.*fast

.PHONY: bench-peers
bench-peers: node bin/peers/etcd bin/peers/nats-server bin/peers/redis ## ClusterKit beside etcd, dragonboat, NATS, Redis Cluster and the usual recipe, in 25 minutes; writes docs/peers.md (QUICK=1 prints it in 5 minutes; ONLY=regexp, FAULTS=regexp)
	@CGO_ENABLED=1 $(GO) build -C bench/peers -o $(CURDIR)/bin/peers/peers .
	@bin/peers/peers -programs $(CURDIR)/bin $(if $(ONLY)$(FAULTS)$(QUICK),-only '$(or $(ONLY),$(if $(QUICK),$(QUICKEST)))' -faults '$(FAULTS)',-save . -command 'make bench-peers') $(if $(QUICK),-rounds 1 -length 1s)

.PHONY: bench-check
bench-check: node bin/peers/etcd ## whether ClusterKit has become worse than in bench/results, beside etcd and from 10 to 30 nodes, by more than noise; in 6 minutes
	@CGO_ENABLED=1 $(GO) build -C bench/peers -o $(CURDIR)/bin/peers/peers .
	@$(GO) build -C bench -o $(CURDIR)/bin/scale ./scale
	@bin/peers/peers -programs $(CURDIR)/bin -only 'replica.Table$$|etcd, fast' -check bench/results/peers.json
	@bin/scale -nodes 10,30 -rounds 3 -kills 5 -check bench/results/scale.json

bin/peers/etcd: bench/peers/servers/go.mod
	@$(GO) build -C bench/peers/servers -o $(CURDIR)/$@ go.etcd.io/etcd/server/v3

bin/peers/nats-server: bench/peers/servers/go.mod
	@$(GO) build -C bench/peers/servers -o $(CURDIR)/$@ github.com/nats-io/nats-server/v2

bin/peers/redis: # Debian's packages, unpacked: installed, Redis would start as a service
	@mkdir -p $@.new && cd $@.new && apt-get -o APT::Sandbox::User=root download -qq redis-server redis-tools libjemalloc2 liblzf1 libatomic1 && \
		for f in *.deb; do dpkg-deb --fsys-tarfile $$f | tar -x --transform='s|.*/||' --wildcards './usr/bin/redis-*' './usr/lib/*.so*' 2>/dev/null; done; \
		rm -f *.deb; [ -x redis-server ] && mv ../redis.new ../redis || echo "without Redis Cluster: Debian's packages of it are not to be had"

.PHONY: bench-strangers
bench-strangers: bin/failover ## what 1,000 silent and 250 greedy strangers cost a node, and whether failover takes longer beside them
	@bin/failover -node $(NODE) -only strangers

bench-scale: ## clusters of 10, 30 and 100 nodes on this machine, and what a node costs in each, in 8 minutes (NODES=10,50 prints others; VIRTUAL=1000 nodes in virtual time); writes docs/scale.md
	@$(GO) build -C bench -o $(CURDIR)/bin/scale ./scale
	@bin/scale $(if $(NODES),-nodes $(NODES),-save . -command 'make bench-scale')
	@set -o pipefail; GOMEMLIMIT=15GiB $(GO) test -count=1 -timeout 2h -run TestManyNodes -v ./internal/sim -args -many $(or $(VIRTUAL),100) | grep -E 'nodes|FAIL'

bench-failover: bin/failover ## 30 kills each, of a follower and of the leader, 30 SIGSTOPs, and the busy machine
	@bin/failover -node $(NODE) -only follower,leader,stops,calm

.PHONY: bench-replace
bench-replace: bin/failover ## every node of a cluster with 1 GB replaced under writes (STATE=MB); BEFORE=program compares with another build of the node
	@bin/failover -node $(NODE) -only replace -state $(or $(STATE),1000) $(if $(BEFORE),-before $(BEFORE))

.PHONY: bin/failover bin/faults # go build knows what is up to date
bin/faults: node
	@$(GO) build -C bench -o $(CURDIR)/bin/faults ./faults

bin/failover: node
	@$(GO) build -C bench -o $(CURDIR)/bin/failover ./failover

clean: ## remove what was built
	@rm -rf bin
