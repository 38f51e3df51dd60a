# shellcheck shell=bash
# The part that run.sh and rollout.sh share. It ends their processes and deletes their files when they exit.

source ../../scripts/unset-variables.sh

dir=$(mktemp -d)
pids=()
cleanup() {
	(($? == 0)) || tail -n 20 "$dir"/*.log >&2 || true
	{ kill -9 "${pids[@]}" || true; wait; } 2>/dev/null
	rm -rf "$dir"
}
trap cleanup EXIT

# start N BINARY starts node-N with the addresses of README.md. Its process ID is ${pids[N]}.
start() {
	local seed=
	(($1 == 1)) || seed=127.0.0.1:8080
	NODE_ID=node-$1 DATA_DIR=$dir/data-node-$1 HTTP_ADDR=127.0.0.1:$((8079 + $1)) APP_ADDR=127.0.0.1:$((9079 + $1)) \
		JOIN_ADDR=$seed "$dir/$2" >>"$dir/node-$1.log" 2>&1 &
	pids[$1]=$!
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

# start_cluster builds the binary "sqlite", and runs it on three nodes.
start_cluster() {
	CGO_ENABLED=0 go build -o "$dir/sqlite" .
	echo "Starting three nodes."
	for n in 1 2 3; do start "$n" sqlite; done
	# A cluster survives the loss of a node once it has three voters, and all replicas are in sync.
	await '"voters":[^]]*,[^]]*,' 127.0.0.1:8080/consensus/stats >/dev/null
	await '"healthy": *16' 127.0.0.1:8080/partitions/stats >/dev/null
}
