#!/usr/bin/env bash
# Runs the commands of README.md on three nodes, kills the first node, and checks that the others have the account.
# It needs curl, and the ports of those commands.
set -euo pipefail
cd "$(dirname "$0")"

source ./nodes.sh
start_cluster

# With its idempotency key, a change takes effect once, however often await sends it.
echo "Adding a sale of 100, and a rent of 130."
await '"accepted","balance":100}' -X PUT -H 'Idempotency-Key: sale' '127.0.0.1:9080/acme/entries/sale?amount=100'
await '"overdraft","balance":100}' -X PUT -H 'Idempotency-Key: rent' '127.0.0.1:9081/acme/entries/rent?amount=-130'

echo "Killing node-1. Then reading the account, and deleting the sale."
{ kill -9 "${pids[1]}" && wait "${pids[1]}"; } 2>/dev/null || true
unset 'pids[1]'
await '"balance":100,' 127.0.0.1:9082/acme
await '"accepted","balance":0}' -X DELETE -H 'Idempotency-Key: refund' 127.0.0.1:9081/acme/entries/sale
