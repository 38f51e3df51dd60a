#!/usr/bin/env bash
# Runs a cluster of the custom-data example: set flags, take numbers, join a node, kill a node, verify.
# It needs go and curl.
# usage: run.sh [nodes] [operations]
set -euo pipefail
cd "$(dirname "$0")"

nodes=${1:-5}
ops=${2:-1000}
workers=8 # concurrent clients
raises=5  # compare-and-set updates by each client

fail() { echo "run.sh: $*" >&2; exit 1; }
if ! [[ $nodes =~ ^[1-9][0-9]*$ && $ops =~ ^[1-9][0-9]*$ ]] || ((nodes < 3 || ops < 3)); then
  fail "$nodes nodes and $ops operations: use 3 or more of each, because one node is killed"
fi
command -v curl >/dev/null || fail "curl is missing: install it"

dir=$(mktemp -d)
cleanup() {
  # shellcheck disable=SC2046 # one argument for each process
  { kill -9 $(jobs -p) || true; wait; } 2>/dev/null
  rm -rf "$dir"
}
trap cleanup EXIT
CGO_ENABLED=0 go build -o "$dir/custom-data" .

# now prints the time in milliseconds. Before bash 5, the resolution is one second.
now() { local t=${EPOCHREALTIME:-$SECONDS.000000}; echo $((10#${t/[.,]/} / 1000)); }
began=$(now)
say() { local ms=$(($(now) - began)); printf '%4d.%ds  %s\n' $((ms / 1000)) $((ms % 1000 / 100)) "$*"; }

# await WHAT COMMAND... repeats the command until it succeeds, for at most two minutes.
await() {
  local deadline=$((SECONDS + 120))
  until "${@:2}"; do
    ((SECONDS < deadline)) || fail "timed out waiting for $1"$'\n'"$(tail -n 5 "$dir"/*.log)"
    sleep 0.01
  done
}

# concurrently COMMAND... runs the command in every worker, with the worker's index as its last argument.
concurrently() {
  local worker pid running=()
  for ((worker = 0; worker < workers; worker++)); do
    "$@" "$worker" &
    running+=($!)
  done
  for pid in "${running[@]}"; do wait "$pid"; done
}

# The arrays are indexed by node number. Only running nodes are in alive.
http=() api=() pids=() alive=()
port=$((11000 + RANDOM % 900)) # below the ports that the tests use

# next_address VARIABLE sets the variable to a loopback address that nothing listens on.
next_address() {
  port=$((port + 1))
  while (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
  printf -v "$1" '127.0.0.1:%d' "$port"
}

# start_node N starts a node that registers a billing service.
start_node() {
  local n=$1 cluster raft gossip store
  next_address cluster; next_address raft; next_address gossip; next_address store
  NODE_ID=node-$n HTTP_ADDR=$cluster RAFT_ADDR=$raft GOSSIP_ADDR=$gossip KV_ADDR=$store JOIN_ADDR=${http[1]:-} \
    DATA_DIR=$dir/node-$n PARTITION_COUNT=16 REPLICATION_FACTOR=3 LOG_LEVEL=warn \
    SERVICES=billing=127.0.0.1:$((9000 + n)) "$dir/custom-data" >"$dir/node-$n.log" 2>&1 &
  pids[n]=$!
  http[n]=$cluster
  api[n]=$store
  alive[n]=$n
}

# request ADDRESS PATH [CURL OPTION...] sets status and body. The status is 000 without a response.
request() {
  local response
  response=$(curl -s --noproxy '*' -m 10 -w '%{http_code}' "${@:3}" "http://$1$2") || response=000
  status=${response: -3}
  body=${response%???}
}
succeeds() { request "$@"; [[ $status == 200 ]]; }
any_node() { local running=("${alive[@]}"); echo "${api[running[RANDOM % ${#running[@]}]]}"; }
# field NAME prints a numeric field of the last response.
field() { if [[ $body =~ \"$1\":([0-9]+) ]]; then echo "${BASH_REMATCH[1]}"; else echo 0; fi; }

# The watcher alternates between node 2, which will be killed, and node 3. It resumes from its last event.
watch_events() {
  local n=2 from
  while [[ -d $dir ]]; do
    from=$(sed -n 's/^id: //p' "$dir/events" | tail -n 1)
    curl -sN --noproxy '*' "http://${api[n]}/watch?from=${from:-0}" >>"$dir/events" || true
    n=$((n == 2 ? 3 : 2))
    sleep 0.01
  done
}
# watched_billing prints the billing instances that the watcher received last, as a JSON array.
watched_billing() { grep -o '"name":"billing","instances":[^]]*]' "$dir/events" | tail -n 1 | cut -d: -f3-; }
is_registered() { [[ $(watched_billing) == *\"node-$1\"* ]]; }
is_unregistered() { ! is_registered "$1"; }

flag=/flags/new-checkout
flag_is_at() { succeeds "${api[$1]}" $flag && (($(field percent) == $2)); }

# try_raise adds one to the flag's percentage by compare-and-set. It returns 1 after a conflict.
try_raise() {
  local address
  address=$(any_node)
  succeeds "$address" $flag || fail "GET $flag: $status $body"
  request "$address" $flag -X PUT -d "{\"enabled\":true,\"percent\":$(($(field percent) + 1)),\"version\":$(field version)}"
  case $status in
  200) ;;
  409) echo >>"$dir/conflicts"; return 1 ;;
  *) fail "PUT $flag: $status $body" ;;
  esac
}
raise_flag() { local i; for ((i = 0; i < raises; i++)); do await "an update of the flag" try_raise; done; }

# try_take sends one request for each missing number to one node, and updates missing. A request that
# gets no response or status 503 is repeated by the next call; its number may stay unused.
try_take() {
  local line
  while read -r line; do
    if [[ $line =~ \"first\":([0-9]+) ]]; then
      echo "${BASH_REMATCH[1]}" >>"$dir/numbers"
      missing=$((missing - 1))
    elif [[ $line =~ ^[0-9]{3}$ && ! $line =~ 200|000|503 ]]; then
      fail "POST /sequences/orders: status $line"
    fi
  done < <(curl -s --noproxy '*' -m 10 -w '\n%{http_code}\n' -X POST "http://$(any_node)/sequences/orders#[1-$missing]")
  ((missing == 0))
}
# take_numbers COUNT WORKER takes one worker's share of the numbers.
take_numbers() {
  missing=$((($1 + $2) / workers))
  ((missing == 0)) || await "$1 numbers" try_take
}

# nodes_agree checks that all nodes list the same flags and services, and the instances that the watcher has.
nodes_agree() {
  local n listing first=
  for n in "${alive[@]}"; do
    succeeds "${api[n]}" /flags || return 1
    listing=$(grep -o '"flags":\[.*\]' <<<"$body") || return 1
    succeeds "${api[n]}" /services || return 1
    [[ $body == *"\"billing\":$(watched_billing),"* ]] || return 1
    listing+=$(grep -o '"services":{.*\]' <<<"$body") || return 1
    [[ $listing == "${first:=$listing}" ]] || return 1
  done
}

touch "$dir/events" "$dir/conflicts"
for ((n = 1; n <= nodes; n++)); do
  start_node $n
  await "node-$n to become ready" succeeds "${http[n]}" /ready
done
watch_events &
say "$nodes nodes are ready, and each registers a billing service"

start=$(now)
succeeds "$(any_node)" $flag -X PUT -d '{"enabled":true,"percent":0,"version":0}' || fail "PUT $flag: $status $body"
committed=$(($(now) - start))
for n in "${alive[@]}"; do await "node-$n to see the flag" flag_is_at "$n" 0; done
say "flag new-checkout committed in ${committed}ms, seen by all $nodes nodes after $(($(now) - start))ms"

concurrently raise_flag
percent=$((workers * raises))
for n in "${alive[@]}"; do await "the flag to be at $percent% on node-$n" flag_is_at "$n" $percent; done
say "$percent concurrent raises by one: the flag is at $percent%, after $(($(wc -l <"$dir/conflicts"))) conflicts"

third=$((ops / 3))
concurrently take_numbers $third
say "$third numbers taken"

joiner=$((nodes + 1))
start=$(now)
start_node $joiner
await "the watcher to see node-$joiner" is_registered $joiner
say "node-$joiner started: its service is in the registry after $(($(now) - start))ms"
concurrently take_numbers $third

start=$(now)
{ kill -9 "${pids[2]}"; wait "${pids[2]}" || true; } 2>/dev/null
unset 'alive[2]'
await "the watcher to see node-2 fail" is_unregistered 2
say "node-2 killed: its service is gone from the registry after $(($(now) - start))ms"
concurrently take_numbers $((ops - 2 * third))
say "$((ops - third)) more numbers taken"

distinct=$(($(sort -u "$dir/numbers" | wc -l)))
((distinct == ops)) || fail "$ops numbers were taken, but only $distinct are distinct"
say "all $ops numbers are distinct; the last one is $(sort -n "$dir/numbers" | tail -n 1)"
await "the nodes and the watcher to agree" nodes_agree
say "all ${#alive[@]} nodes list the same flags and services, and the watcher has the same billing instances"
