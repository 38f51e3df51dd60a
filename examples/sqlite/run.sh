#!/usr/bin/env bash
# Runs a cluster of ledgers under load: add nodes, restart each, kill each, kill all, and compare the replicas' rows.
# usage: run.sh [nodes] [changes after each step]
set -euo pipefail
cd "$(dirname "$0")"

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
CGO_ENABLED=0 go build -o "$dir/" . ./internal/tour
"$dir/tour" -binary "$dir/sqlite" -dir "$dir" -nodes "${1:-3}" -changes "${2:-1000}" || {
	tail -n 20 "$dir"/*.log >&2
	exit 1
}
