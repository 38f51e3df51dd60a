#!/usr/bin/env bash
# Runs tiers of tests, or single steps of them. A step that fails does not stop the others.
#
#   scripts/test.sh quick          # what make test runs
#   scripts/test.sh system matrix  # two steps
#   scripts/test.sh redis+alerts   # two steps at once
#   scripts/test.sh help           # lists the tiers and steps
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/unset-variables.sh

quick="vet components features"
quick_race="vet plain race" # the same tests, with the race detector where it can find something
ci="lint system crashes+redis alerts" # crashes and redis mostly wait
long="full matrix matrix-short-lease sequences mutations raft-histories histories store-histories engine-histories
	race-system race-tables race-rest portable peers gin sqlite postgres cross install release-check faults rollout upgrade
	soak monitoring attack page browser"

# The directory of a test decides its tier. Most tests in these directories run whole clusters or compile programs,
# like those of the other modules. All other directories of the library are in the quick tier.
table_dirs="./replica ./replica/lock ./replica/statemachine"
system_dirs="$table_dirs ./replica/internal/sim ./internal/systemtest/... ./clustertest ./internal/repotest
	./internal/lab/... ./internal/pod ./cmd/..."
other_modules="adapters examples bench"
matrix=./internal/systemtest/matrix

# Most tests in these directories compute on one goroutine, so only the long tier runs them with the race detector.
computing_dirs="./rebalance ./replica/internal/storage/..."

# With the same flags, make, CI and clones in other directories share one build cache.
GOFLAGS="$(go env GOFLAGS) -trimpath"
export CGO_ENABLED=0 GOFLAGS
cores=$(getconf _NPROCESSORS_ONLN)

# except prints the packages on its input that match none of the patterns in its arguments.
except() { grep -vxF "$(go list "$@")"; }

# concurrent_packages prints the packages that use locks, atomics or contexts, or whose tests do.
concurrent_packages() {
	go list -f '{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}' ./... |
		awk '/[[ ](context|sync|sync\/atomic)[] ]/ { print $1 }'
}

# racing_components prints the packages of the quick tier that the step race runs.
racing_components() { concurrent_packages | except $system_dirs $computing_dirs; }

# race_sensitive_packages prints the packages whose tests check less under the race detector. It hides allocations,
# which package fuzz measures, and it turns raw TCP calls off.
race_sensitive_packages() {
	go list -f '{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}' ./... |
		awk '/\/(testutil\/fuzz|transport\/rawconn)[] ]/ { print $1 }'
	go list -f '{{.ImportPath}} {{.Dir}}' ./... | while read -r package dir; do
		if grep -qsE 'RaceEnabled|AllocsPerRun|ReadMemStats|^//go:build .*race' "$dir"/*.go; then echo "$package"; fi
	done
}

# run_tests is go test with the settings that suit most of our tests. They write files but never lose power, so they
# use shared memory if it has 4 GB free. Virtual time never waits, so many more tests than cores would only cost
# memory. One extra package fills the gaps of those that use real time.
run_tests() (
	if awk '$2 == "/dev/shm" && $4 !~ /noexec/' /proc/mounts 2>/dev/null | grep -q . &&
		df -Pk /dev/shm | awk 'NR == 2 && $4 > 4000000' | grep -q .; then
		export TMPDIR=/dev/shm
	fi
	# Fewer garbage collections make the simulators about a quarter faster.
	GOGC=${GOGC:-400} go test -vet=off -p $((cores + 1)) -timeout 20m "$@" | sed '/\[no test files\]$/d'
)

run_race_tests() (
	# With cgo, pebble includes zstd. No test uses it, and optimizing it takes almost a minute.
	export CGO_ENABLED=1 CGO_CFLAGS=-O0 GOGC=100
	# Overwriting shadow memory is a fifth faster than remapping it in virtual machines, where page faults are slow.
	export GORACE="clear_shadow_mmap_threshold=33554432 atexit_sleep_ms=0 ${GORACE:-}"
	run_tests -race -parallel 2 "$@"
)

# in_modules runs a command in each directory of a list, and fails if it has failed in any of them.
in_modules() {
	local modules=$1 module status=0
	shift
	for module in $modules; do
		(cd "$module" && "$@") || status=1
	done
	return $status
}

# together runs two commands at once, so that one uses the cores that the other leaves idle. It fails if either does.
together() {
	local first second status=0
	"$1" &
	first=$!
	"$2" & # As a condition in the foreground, it would ignore "set -e".
	second=$!
	wait "$first" || status=1
	wait "$second" || status=1
	return $status
}

build_node() { go build -C examples -o ../bin/tableserver ./tableserver; }

need_prometheus() {
	if ! command -v promtool >/dev/null || ! command -v prometheus >/dev/null; then
		echo "prometheus or promtool is missing: install the package prometheus" >&2
		return 1
	fi
}

need_haproxy() {
	if ! command -v haproxy >/dev/null; then
		echo "haproxy is missing: install the package haproxy, and add /usr/sbin to PATH" >&2
		return 1
	fi
}

# The quick tier

step_vet() { ## gofmt and go vet
	if gofmt -l ./*.go ./*/ | grep -v '^\(\./\)\?bin/'; then
		echo "these files are not formatted: run gofmt -w on them" >&2
		return 1
	fi
	GOGC=400 in_modules ". $other_modules" go vet ./...
}

step_components() { ## the pure packages and the components
	run_tests -short $(go list ./... | except $system_dirs)
}

step_features() { ## each feature on three nodes, whose leader is killed
	run_tests -run '^TestMatrix$/./^kill-leader$/3-nodes' $matrix
}

# With RACE=1, these two steps replace components and features.

step_plain() { ## the components whose tests the step race leaves out or weakens
	local covered
	covered=$(racing_components | grep -vxF "$(race_sensitive_packages)")
	run_tests -short $(go list ./... | except $system_dirs $covered)
}

step_race() { ## the race detector on the concurrent components, and on each feature in a crash
	components() { run_race_tests -short $(racing_components); }
	features() { run_race_tests -run '^TestMatrix$/./^kill-leader$/3-nodes' $matrix; }
	together features components # With the race detector, a process in virtual time uses only one core.
}

# CI adds these steps.

step_lint() { ## golangci-lint; the first run builds it, which takes several minutes
	GOGC=400 go build -C internal/tools -o ../../bin/ github.com/golangci/golangci-lint/v2/cmd/golangci-lint
	in_modules ". $other_modules bench/peers examples/sqlite" "$PWD/bin/golangci-lint" run --allow-parallel-runners ./...
	go vet -tags clusterkit_next ./internal/version ./raftstore/fsm ./raftstore # for the step upgrade
}

step_system() { ## whole clusters, each event of the matrix once, the manual, and the other modules
	library() { run_tests -p "$cores" -short $system_dirs; }
	modules() { in_modules "$other_modules" run_tests -p 1 -short ./...; } # They often wait for real processes.
	together modules library
}

step_crashes() { ## four faults on real processes; skipped where network namespaces are not allowed
	make -s faults ONLY=kill-leader,cut-leader,restart-all,disk-eio-store
}

step_redis() { ## examples/redis on real processes; needs redis-server
	in_modules examples run_tests -count=1 -tags redis ./redis
}

step_alerts() { ## the alert rules, and the manual's hosts, monitoring and backups; needs Prometheus, HAProxy, jq, rsync
	need_prometheus
	need_haproxy
	promtool check config deploy/monitoring/prometheus.yml
	promtool test rules deploy/monitoring/*_test.yml
	run_tests -short -run '^TestAlerts' $matrix -args -promtool promtool
	run_tests -count=1 -run '^TestManual' ./deploy/monitoring -args -haproxy haproxy -prometheus prometheus
}

# The long tier. Some steps measure time, CPU or memory, and need an idle machine.

step_full() { ## all tests but the matrix without -short, which adds larger inputs and models, processes and timings
	run_tests -p 2 $(go list ./... | except $matrix)
	run_tests -run TestLoad_SkewedTenants ./rebalance -args -all-loads
	in_modules "$other_modules" run_tests -p 1 -parallel 2 ./...
}

step_matrix() { ## every feature under every event, on one, two, three and five nodes
	run_tests -count=1 -timeout 90m $matrix -args -sequences 0
}

step_matrix-short-lease() { ## the same with a lease of 20 ms
	run_tests -count=1 -timeout 90m -run '^TestMatrix$' $matrix -args -lease 20ms
}

step_sequences() { ## random sequences of the matrix's events, with both leases (SEEDS=20)
	for lease in 0s 20ms; do
		run_tests -count=1 -timeout 90m -run TestSequences $matrix -args -sequences "${SEEDS:-20}" -lease $lease
	done
}

step_mutations() { ## put known defects back, and check that CI's cells of the matrix find each
	run_tests -count=1 -timeout 90m -v -run TestMutations $matrix -args -mutate
}

step_raft-histories() { ## random faults in Raft's messages, disks and voters (SEEDS=2000)
	run_tests -count=1 -timeout 90m -run TestRaftHistories ./raftstore -args -seeds "${SEEDS:-2000}"
}

step_histories() { ## random faults in clusters with hooks (SEEDS=1000)
	run_tests -count=1 -run TestHistories ./internal/systemtest/histories -args -seeds "${SEEDS:-1000}"
}

step_store-histories() { ## random faults in clusters with package store (SEEDS=200)
	run_tests -count=1 -run TestRandomFaults ./internal/systemtest/stores -args -seeds "${SEEDS:-200}"
}

step_engine-histories() { ## random faults in the simulators of tables (SEEDS=10000)
	run_tests -count=1 -timeout 90m ./replica/internal/{combiner,sim} -args -seeds "${SEEDS:-10000}"
}

step_race-system() { ## the race detector on the system tests, and on each feature in a rollout and a split
	run_race_tests -short ./internal/systemtest/... ./clustertest ./internal/pod
	run_race_tests -run '^TestMatrix$/./^(rolling-restart|split)$/3-nodes' $matrix
}

step_race-tables() { ## the race detector on tables, locks and state machines
	run_race_tests -short $table_dirs
}

step_race-rest() { ## the race detector on the planner, the storage, the CLI and the other modules
	run_race_tests -short $computing_dirs ./cmd/... ./internal/lab/...
	in_modules "$other_modules" run_race_tests -short ./...
}

step_portable() { ## the tests that use real sockets and a real disk, without raw TCP calls
	export CLUSTERKIT_RAW_TCP=off
	go test -count=1 -short -vet=off ./replica ./replica/internal/{wal,server} ./internal/transport/rawconn \
		./internal/node/... ./client
	go test -count=1 -vet=off ./cmd/clusterkit
}

step_peers() { ## the module bench/peers, whose dependencies take minutes to compile
	in_modules bench/peers run_race_tests -count=1 ./...
}

step_gin() { ## a route behind gin
	go test -C examples/interop/gin -tags nomsgpack -count=1 ./...
}

step_sqlite() { ## the module examples/sqlite, and its scripts
	go test -C examples/sqlite -count=1 -timeout 15m ./...
	in_modules examples/sqlite ./run.sh
	in_modules examples/sqlite ./rollout.sh
}

step_postgres() { ## examples/postgres on real processes; needs PostgreSQL
	in_modules examples/postgres ./run.sh -run . -timeout 20m
}

step_cross() { ## compile and vet for macOS, Windows, and Linux on arm64 and 386
	for platform in darwin/arm64 windows/amd64 linux/arm64 linux/386; do
		echo "$platform"
		# The code never runs, so the compiler skips optimization and debug information.
		GOOS=${platform%/*} GOARCH=${platform#*/} in_modules ". $other_modules" \
			go vet -gcflags='all=-N -l -dwarf=false' ./...
	done
}

step_install() { ## follow getting started, and the READMEs of the adapters and examples, from an empty directory
	run_tests -count=1 -tags install -run TestInstall ./internal/repotest
}

step_release-check() { ## serve this checkout as a release, and use it from new modules
	scripts/release-check.sh
}

step_faults() { ## process, network and disk faults; needs root
	make -s faults ONLY=
}

step_rollout() { ## upgrade from the last release, roll back and crash, with every feature; needs Git and HAProxy
	need_haproxy
	go test -count=1 -timeout 20m -run '^TestUpgrade' ./deploy/monitoring -args -haproxy haproxy -releases
	make -s bench ARGS="rollout ${SEED:+-seed $SEED}"
}

step_upgrade() { ## upgrade a cluster under writes to a newer format (TIMING=false ignores slow writes, SEED=n)
	go test -tags clusterkit_next -count=1 -run 'ClusterVersion|NextBuild' ./raftstore/fsm ./raftstore
	make -s bench ARGS="upgrade -check=${TIMING:-true} ${SEED:+-seed $SEED}"
}

step_soak() { ## 3 GB under load for 15 minutes, with rolling restarts and a join; needs 15 GB of disk
	make -s bench ARGS=soak-data
}

step_monitoring() { ## the alert rules under every feature and event, and in a real Prometheus
	need_prometheus
	run_tests -count=1 -run '^TestAlerts' $matrix -args -promtool promtool
	build_node
	go test -count=1 -timeout 10m ./deploy/monitoring -args -node "$PWD/bin/tableserver" -prometheus prometheus
}

step_attack() { ## the threats of docs/security.md, on real processes; needs root
	build_node
	go test -count=1 -timeout 15m -v ./internal/lab/attack -args -node "$PWD/bin/tableserver" | sed '/^=== /d'
}

step_page() { ## the dashboard in Chromium (copy dashboard.png and failover.png from bin/page to update docs)
	mkdir -p bin/page
	go test -count=1 -timeout 10m -v -run '^TestPage' ./http -args -screenshots "$PWD/bin/page" |
		sed '/^=== /d'
}

step_browser() { ## Chromium verifies nodes that use a secret, and reconnects to a route; needs the packages chromium and libnss3-tools
	go test -count=1 -tags chromium -run '^TestKeysShow_Chromium' ./cmd/clusterkit
	go test -count=1 -tags chromium -run '^TestRoute_Chromium' ./workload
}

print_help() {
	for tier in quick quick_race ci long; do
		echo "$tier:" ${!tier}
	done
	echo
	awk -F '[(][)] [{] ## ' '/^step_/ { printf "%-20s%s\n", substr($1, 6), $2 }' scripts/test.sh
}

steps=
for name in "${@:-help}"; do
	case $name in
	help)
		print_help
		exit
		;;
	quick | quick_race | ci | long) steps+=" ${!name}" ;;
	*)
		if ! declare -F "step_${name%%+*}" "step_${name#*+}" >/dev/null; then
			echo "there is no step or tier \"$name\": \"scripts/test.sh help\" lists them" >&2
			exit 2
		fi
		steps+=" $name"
		;;
	esac
done

failed=
set +e # Bash would ignore "set -e" inside a step that ran as a condition.
for step in $steps; do
	echo "## $step"
	started=$SECONDS
	(
		set -e
		case $step in
		*+*) together "step_${step%+*}" "step_${step#*+}" ;;
		*) "step_$step" ;;
		esac
	)
	if [ $? -eq 0 ]; then
		echo "## $step: passed in $((SECONDS - started)) s"
	else
		echo "## $step: FAILED after $((SECONDS - started)) s"
		failed+=" $step"
	fi
done
if [ -n "$failed" ]; then
	echo "some steps failed; to repeat them, run: scripts/test.sh$failed" >&2
	exit 1
fi
