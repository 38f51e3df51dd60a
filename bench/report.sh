#!/usr/bin/env bash
# Measures the results of docs/benchmarks.md, and writes bench/results/STEP.json for each step.
#
#   make bench-report                      # all steps
#   make bench-report ONLY='compare ycsb'  # some steps
#
# Run it on an otherwise idle Linux machine, with TMPDIR on a disk. The failover steps and those with a round-trip time
# need root.
# A step that fails or misses a target does not stop the others, but makes the exit status 1.
set -u
cd "$(dirname "$0")/.." || exit

peers=bin/peers/bench
table=table-no-uring
# io_uring affects only writes to the log. Most steps run with and without it.
tables=$table,table
selected=" $* "
known=" "
failed=()

# step NAME COMMAND... runs a subcommand of the harness if NAME is selected.
step() {
	local name=$1
	shift
	known+="$name "
	if [[ $selected != "  " && $selected != *" $name "* ]]; then
		return
	fi
	printf '\n## %s\n\n' "$name"
	rm -f "bench/results/$name.json"
	sync # The files of the previous step must not keep the disk busy.
	"$@" -o "bench/results/$name.json" || failed+=("$name")
}

# The targets.
step compare $peers compare -faults= -duration 1500ms \
	-system $tables,etcd,etcd-leader,etcd-batched,dragonboat,dragonboat-tan,redis-fast-sync,redis
step writes $peers writes -system $table,etcd-batched,dragonboat -callers 64 -rounds 2
step writes-512 $peers writes -system $table,etcd-batched,dragonboat -callers 512 -duration 10s -rounds 1
step ycsb-tuned $peers ycsb -system $table,etcd-batched -workloads B,E -duration 5s
step ycsb $peers ycsb -duration 2s
step cache $peers cache
failover=("$peers" failover -trials 20 -kinds kill-follower,kill-leader,lose-follower,lose-leader)
step failover "${failover[@]}" -system $table,etcd-fastest
step failover-uring "${failover[@]}" -system table
step failover-etcd "${failover[@]}" -system etcd-fast,etcd

# The three examples, with the numbers of nodes that their run.sh starts. In memory, their data is on tmpfs.
for place in disk uring memory; do
	case $place in
	disk) examples=(env CLUSTERKIT_IO_URING=off) ;;
	uring) examples=(env CLUSTERKIT_IO_URING=on) ;;
	memory) examples=(env CLUSTERKIT_IO_URING=off TMPDIR=/dev/shm) ;;
	esac
	examples+=(bin/bench run -workload write -partitions 16 -duration 3s)
	step "clients-$place" "${examples[@]}" -nodes 10 -system sync,async
	step "batches-$place" "${examples[@]}" -nodes 10 -system async-batched -workers 1024 -keys 100000
	step "server-side-$place" "${examples[@]}" -nodes 6 -system server-side-http,server-side
done

# 700,000 records of 1 kB are ten times the cache of a table.
step ycsb-large $peers ycsb -workloads C,A -uniform -records 700000 -duration 4s -rounds 1
for time in 2ms 20ms; do
	step "ycsb-$time" $peers ycsb -workloads C,A -round-trip $time -records 10000 -rate 1000 -duration 2s -rounds 1
done

# Tables and the control plane.
step transact $peers transact -duration 3s -system $tables,etcd-leader
step prefix-watchers $peers prefix-watchers -duration 3s -system $tables,etcd-leader
step scan $peers scan -duration 1s -system $tables,etcd-leader
step locks $peers locks
step restart bin/bench restart -system $tables
step memory bin/bench memory -system $tables
step forwarding bin/bench forwarding -runs 3 -duration 1s -system $tables
step route bin/bench route
step upgrade env CLUSTERKIT_IO_URING=off bin/bench upgrade
step upgrade-uring env CLUSTERKIT_IO_URING=on bin/bench upgrade
step form bin/bench form
step form-30 bin/bench form -nodes 30 -partitions 256 -together
step scale bin/bench scale -nodes 10,30 -kills 4 -idle 5s
step scale-100 bin/bench scale -nodes 100 -kills 4 -idle 5s

# Further systems, and the outages with which the nightly build compares.
step compare-others $peers compare -faults= -duration 1500ms -rounds 1 \
	-system $table,table-volatile,redis-wait,nats,nats-sync
step outages $peers compare -duration 0 -system table,etcd-fast

for name in "$@"; do
	if [[ $known != *" $name "* ]]; then
		echo "unknown step $name: use one of$known" >&2
		exit 2
	fi
done
if ((${#failed[@]} > 0)); then
	echo "these steps failed or missed a target: ${failed[*]}" >&2
	exit 1
fi
