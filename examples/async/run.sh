#!/usr/bin/env bash
# Runs a cluster of the async example: adds, restarts and kills nodes under load, and checks every key.
# usage: run.sh [nodes] [operations]
set -euo pipefail
cd "$(dirname "$0")/../../bench"
exec go run . tour -system async -nodes "${1:-10}" -keys "${2:-1000}"
