#!/usr/bin/env bash
# Measures the figures of docs/benchmarks.md, and writes bench/results/STEP.json for each step.
#
#   make bench-report                      # all steps
#   make bench-report ONLY='compare ycsb'  # some steps
#
# Run it on an otherwise idle Linux machine, with TMPDIR on a disk. The steps with a round-trip time need root.
# A step that fails or misses a target does not stop the others, but makes the exit status 1.
set -u
cd "$(dirname "$0")/.." || exit

peers=bin/peers/bench
table=table-no-uring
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
	-system $table,table,etcd,etcd-leader,etcd-batched,dragonboat,dragonboat-tan,redis-fast-sync,redis
step ycsb $peers ycsb -duration 2s
step failover $peers failover -trials 20 -system $table,etcd-fastest,etcd-fast,etcd

# The three examples, with the numbers of nodes that their run.sh starts. In memory, their data is on tmpfs.
for place in disk memory; do
	examples=(env CLUSTERKIT_IO_URING=off)
	if [[ $place == memory ]]; then
		examples+=(TMPDIR=/dev/shm)
	fi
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
step transact $peers transact -duration 3s -system $table,etcd-leader
step prefix-watchers $peers prefix-watchers -duration 3s -system $table,etcd-leader
step scan $peers scan -duration 1s -system $table,etcd-leader
step restart bin/bench restart -system $table
step memory bin/bench memory -system $table
step forwarding bin/bench forwarding -runs 3 -duration 1s -system $table
step upgrade bin/bench upgrade
step form bin/bench form
step form-30 bin/bench form -nodes 30 -partitions 256 -together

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
