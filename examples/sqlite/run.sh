#!/usr/bin/env bash
# Runs the commands of README.md on three nodes, kills the first node, and checks that the others have the account.
# It needs curl, and the ports of those commands.
set -euo pipefail
cd "$(dirname "$0")"

dir=$(mktemp -d)
pids=()
cleanup() {
	(($? == 0)) || tail -n 20 "$dir"/*.log >&2 || true
	{ kill -9 "${pids[@]}" || true; wait; } 2>/dev/null
	rm -rf "$dir"
}
trap cleanup EXIT
CGO_ENABLED=0 go build -o "$dir/sqlite" .
cd "$dir"

start() {
	env NODE_ID="$1" DATA_DIR="data-$1" "${@:2}" ./sqlite >"$1.log" 2>&1 &
	pids+=($!)
}

# await PATTERN ARGUMENTS... runs curl until the response matches the regular expression, and prints the response.
await() {
	local pattern=$1 deadline=$((SECONDS + 60)) response
	shift
	until response=$(curl -sS --max-time 10 "$@" 2>&1) && [[ $response =~ $pattern ]]; do
		if ((SECONDS > deadline)); then
			echo "curl $*: got $response, want $pattern" >&2
			exit 1
		fi
		sleep 0.1
	done
	echo "$response"
}

echo "Starting three nodes."
start node-1 HTTP_ADDR=127.0.0.1:8080 APP_ADDR=127.0.0.1:9080
start node-2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080
start node-3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 JOIN_ADDR=127.0.0.1:8080
# A cluster survives the loss of a node once it has three voters, and all replicas are in sync.
await '"voters":[^]]*,[^]]*,' 127.0.0.1:8080/consensus/stats >/dev/null
await '"healthy": *16' 127.0.0.1:8080/partitions/stats >/dev/null

# With its idempotency key, a change takes effect once, however often await sends it.
echo "Adding a sale of 100, and a rent of 130."
await '"accepted","balance":100}' -X PUT -H 'Idempotency-Key: sale' '127.0.0.1:9080/acme/entries/sale?amount=100'
await '"overdraft","balance":100}' -X PUT -H 'Idempotency-Key: rent' '127.0.0.1:9081/acme/entries/rent?amount=-130'

echo "Killing node-1. Then reading the account, and deleting the sale."
{ kill -9 "${pids[0]}" && wait "${pids[0]}"; } 2>/dev/null || true
unset 'pids[0]'
await '"balance":100,' 127.0.0.1:9082/acme
await '"accepted","balance":0}' -X DELETE -H 'Idempotency-Key: refund' 127.0.0.1:9081/acme/entries/sale
