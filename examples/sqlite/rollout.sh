#!/usr/bin/env bash
# Rolls out a build that deletes data, while a client adds entries. It checks that the rollout halts at the first node,
# and that no entry is missing before or after the rollback. It needs curl, and the ports of README.md.
set -euo pipefail
cd "$(dirname "$0")"

source ./nodes.sh
tenants=(tenant-{1..32})

fail() {
	echo "$*" >&2
	exit 1
}

# build_faulty builds the binary "faulty" from an edited copy of one file. Its Open is meant to delete the entries that
# are older than a year, but it takes their times for microseconds, and so deletes all of them.
build_faulty() {
	local tidy='DELETE FROM entries WHERE time / 1000000 < unixepoch() - 365 * 86400'
	sed "s|return l, nil|return l, l.writer.exec(\"$tidy\")|" ledger/database.go >"$dir/database.go"
	! cmp -s ledger/database.go "$dir/database.go" || fail "ledger/database.go has changed: adapt build_faulty"
	echo "{\"Replace\": {\"ledger/database.go\": \"$dir/database.go\"}}" >"$dir/overlay.json"
	CGO_ENABLED=0 go build -overlay "$dir/overlay.json" -o "$dir/faulty" .
}

# add_entries ROUND gives each tenant another entry of one cent, through node-3. It repeats no request.
add_entries() {
	local tenant response
	for tenant in "${tenants[@]}"; do
		response=$(curl -sS --max-time 20 -X PUT "127.0.0.1:9082/$tenant/entries/sale-$1?amount=1")
		[[ $response == *"\"accepted\",\"balance\":$1}" ]] || fail "sale-$1 of $tenant: got $response"
	done
	echo "$1" >>"$dir/rounds"
}

run_client() {
	local round
	for ((round = 2; round < 10000; round++)); do
		[[ ! -e $dir/stop ]] || return 0
		add_entries "$round"
	done
}

# check_entries reads all accounts through node-1, and looks for the entries of each finished round.
check_entries() {
	local rounds round tenant account
	rounds=$(tail -n 1 "$dir/rounds")
	for tenant in "${tenants[@]}"; do
		account=$(await '"entries"' "127.0.0.1:9080/$tenant")
		for ((round = 1; round <= rounds; round++)); do
			[[ $account == *"\"sale-$round\""* ]] || fail "$tenant has lost sale-$round: $account"
		done
	done
	echo "Read all $((rounds * ${#tenants[@]})) entries."
}

# deploy N BINARY restarts node-N gracefully with the binary.
deploy() {
	kill "${pids[$1]}"
	wait "${pids[$1]}"
	start "$1" "$2"
}

# becomes_ready N SECONDS is the gate of an orchestrator.
becomes_ready() {
	local deadline=$((SECONDS + $2))
	until curl -fs --max-time 10 -o /dev/null "127.0.0.1:$((8079 + $1))/ready"; do
		((SECONDS < deadline)) || return 1
		sleep 0.1
	done
}

go build -C ../.. -o "$dir/clusterkit" ./cmd/clusterkit
build_faulty
start_cluster
add_entries 1
run_client &
pids[0]=$!

echo "Deploying the faulty build to node-1."
deploy 1 faulty
! becomes_ready 1 10 || fail "node-1 is ready with the faulty build"
echo "node-1 is not ready after 10 s, so the rollout halts. Health says:"
await machine_differs 127.0.0.1:8081/health/detailed >/dev/null
{ "$dir/clusterkit" status || true; } | grep "differs on node-1"
check_entries

echo "Rolling node-1 back."
deploy 1 sqlite
becomes_ready 1 60 || fail "node-1 is not ready after the rollback"
touch "$dir/stop"
wait "${pids[0]}"
unset 'pids[0]'
echo "node-1 is ready, and no request has failed."
check_entries
"$dir/clusterkit" verify
