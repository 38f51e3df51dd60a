# Every target does its own set-up. A machine needs only Go 1.27, make and bash.
.DEFAULT_GOAL := help

# All targets share one build cache with scripts/test.sh, and with other clones. Only the race detector and dragonboat
# need cgo.
export CGO_ENABLED := 0
export GOFLAGS := $(shell go env GOFLAGS) -trimpath

.PHONY: help demo test lint test-long fixtures faults jepsen kubernetes bench bench-peers compose-up compose-down clean bin/bench

help:
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{ printf "%-14s%s\n", $$1, $$2 }'

demo: bin/bench ## show the hook, then kill two of five nodes under load (KEEP=1 leaves them running)
	@bin/bench demo $(if $(KEEP),-keep)

test: ## test the pure packages, the components, and each feature on one cluster (RACE=1 adds the race detector)
	@scripts/test.sh $(if $(RACE),quick_race,quick)

lint: ## run the linters
	@scripts/test.sh lint

test-long: ## run what CI leaves out; some steps need root (ONLY=steps; ONLY=help lists them)
	@scripts/test.sh $(or $(ONLY),long)

fixtures: ## store the data that a release writes, which every later commit must open (COMMIT=hash)
	@go run ./internal/lab/fixtures $(COMMIT)

faults: bin/bench ## inject process, network and disk faults; needs root (ONLY=names, SEED=n, ARGS=-all)
	@bin/bench faults $(if $(ONLY),-only $(ONLY)) $(if $(SEED),-seed $(SEED)) $(ARGS)

jepsen: bin/bench ## check histories under faults for linearizability, in 20 minutes (ARGS='-budget 1h')
	@bin/bench jepsen $(ARGS)

kubernetes: ## test deploy/kubernetes on a real control plane; needs root, Docker, 35 minutes, and 30 more at first (KEEP=1)
	@scripts/kubernetes.sh $(if $(KEEP),-keep)

bench: bin/bench ## measure this machine in five minutes, and write bin/report.html (ARGS=-help lists more)
	@bin/bench $(ARGS)

bench-peers: ## like bench, with etcd, dragonboat and Redis in the same report
	@scripts/build-peers.sh
	@bin/peers/bench $(ARGS)

compose-up: ## start five nodes of examples/tableserver in containers, with a new secret
	@scripts/compose.sh up

compose-down: ## remove these containers with their volumes, image and secret
	@scripts/compose.sh down

clean: ## remove everything that was built
	@rm -rf bin

# This target is phony because go build knows when it is up to date.
bin/bench:
	@go build -C bench -o ../$@ .
