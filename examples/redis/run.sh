#!/usr/bin/env bash
# Starts nodes with a Redis server beside each. Under load it adds a node, kills a node and restarts servers, and
# checks every read. The steps are in main_test.go.
set -euo pipefail
cd "$(dirname "$0")"

if ! command -v redis-server >/dev/null; then
	echo 'redis-server is not installed: run "sudo apt-get install redis-server" or "brew install redis"' >&2
	exit 1
fi
exec go test -tags redis -count=1 -v -run '^TestRedis_SurvivesOneFailureAtATime$' "$@"
