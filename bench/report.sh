#!/usr/bin/env bash
# Measures the figures of the manual. It writes bench/results/STEP.json for each step, and then the figures in
# README.md, docs/benchmarks.md and bench/results/README.md.
#
#   bench/report.sh               # all steps, except those at the end that run only by name
#   bench/report.sh loads ycsb    # some steps
#   bench/report.sh publish       # only the pages
#
# Run it on an otherwise idle Linux machine, with TMPDIR on a disk. The steps failover and archive need root.
# A step that fails does not stop the others, but makes the exit status 1.
#
# All nodes and the client share the machine. The data fits in the kernel's page cache, and no system uses TLS. Every
# system keeps three copies, for which Redis Cluster needs nine processes. dragonboat has one Raft group, and takes no
# snapshots. bench/peers/go.mod and bench/peers/servers/go.mod pin the versions of dragonboat and etcd.
set -u
cd "$(dirname "$0")/.." || exit

export CGO_ENABLED=0
if [ "$*" != publish ]; then
	make -s bin/bench && scripts/build-peers.sh || exit
fi
go build -C bench -o ../bin/publish ./publish || exit

peers=bin/peers/bench
selected=" $* "
known=" publish "
failed=()
runs=

# step NAME COMMAND... runs a subcommand of the harness if NAME is selected. It succeeds if the subcommand ran and passed.
# If the variable runs is set, it starts the harness that many times, and saves NAME.1.json, NAME.2.json and so on.
step() {
	local name=$1 start=$SECONDS status=0 run
	shift
	known+="$name "
	if [[ $selected != "  " && $selected != *" $name "* ]]; then
		return 1
	fi
	printf '\n## %s\n\n' "$name"
	rm -f "bench/results/$name".*json
	for ((run = 1; run <= ${runs:-1}; run++)); do
		sync # The files of the previous run must not keep the disk busy.
		"$@" -o "bench/results/$name${runs:+.$run}.json" || { failed+=("$name"); status=1; break; }
	done
	printf '\nstep %s took %d s\n' "$name" $((SECONDS - start))
	return $status
}

# A ratio between two systems varies more from one run of the harness to the next than within a run, so the pages give
# each comparison as its range over separate runs.
leases=table,table-lease-50ms,table-lease-20ms
runs=3 step failover $peers failover -keys 100000 -trials 5 -system $leases,etcd-fastest,etcd \
	-kinds kill-follower,kill-leader,lose-follower,lose-leader
runs=3 step loads $peers run -keys 1000000 -duration 10s -workload write,read -system table,etcd-batched,dragonboat,redis
runs=3 step rows $peers rows
runs=3 step ycsb $peers run -system table,etcd-batched,redis -workload ycsb-a,ycsb-b,ycsb-c,ycsb-f,ycsb-d,ycsb-e \
	-duration 3s
runs=3 step machine-map $peers run -workload overwrite -duration 6s -system statemachine,dragonboat
runs=3 step store bin/bench store -rounds 1
runs=3 step shards bin/bench shards -rounds 1

# The three examples, with the numbers of nodes that their run.sh starts.
examples=(bin/bench run -workload write -partitions 16 -duration 3s -rounds 3)
runs=3 step clients "${examples[@]}" -nodes 10 -system sync,async
runs=3 step server-side "${examples[@]}" -nodes 6 -system server-side

step plots $peers run -system table,etcd -workload write -rate 2000 -fault kill,pause -duration 9s -plots bin/plots &&
	cp bin/plots/throughput-through-a-fault-write-2000-s-kill.svg docs/failover.svg
step join bin/bench join -megabytes 1000 -rounds 3 -plots bin/plots &&
	cp bin/plots/requests-through-a-join-table.svg bench/results/join.svg
step slow bin/bench slow -system table -rounds 3
step slow-store bin/bench slow -system store-blocked,store-slow -rounds 3
step scan bin/bench scan
step archive bin/bench archive
step footprint bin/bench footprint
step lookup bin/bench lookup
step hook bin/bench form -system plain -joins 1 -kill -rounds 3

# Large clusters.
step scale bin/bench scale -nodes 10,30 -kills 6 -idle 5s
step scale-100 bin/bench scale -nodes 100 -kills 6 -idle 5s
step scale-virtual bin/bench scale -virtual -nodes 100,300 -kills 2 -idle 5s

# Methods. A room has only strings and numbers, so the table need not decode a new value to verify it.
step methods bin/bench run -system method -workload small-rooms,large-rooms,busy-room,refusing-room \
	-duration 3s -rounds 5

# A state machine on SQLite.
step machine-ledger $peers run -workload deposit -rounds 3 -duration 6s -system ledger

# The remaining steps run only by name.
[[ $selected == "  " ]] && selected=" publish "

# Balancing by load, with the seeds 0, 1 and 2. Its capacity is simulated, so only a change of the planner affects it.
step balance bin/bench balance -seed 0 -rounds 3

# A thousand nodes in one process need 12 GB of memory, and 6 GB in TMPDIR.
step scale-virtual-1000 env GOMEMLIMIT=11GiB bin/bench scale -virtual -nodes 1000 -kills 2 -idle 5s

# The nightly build compares its results with these.
step nightly-loads $peers run -system table,etcd -workload write,read -rounds 3 -duration 2s
step nightly-outages $peers failover -system table,etcd-fast -kinds kill-leader,pause-leader -trials 5

bin/publish || failed+=(publish)

for name in "$@"; do
	if [[ $known != *" $name "* ]]; then
		echo "unknown step $name: use one of$known" >&2
		exit 2
	fi
done
if ((${#failed[@]} > 0)); then
	echo "these steps failed: ${failed[*]}" >&2
	exit 1
fi
