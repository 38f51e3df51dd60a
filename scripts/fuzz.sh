#!/usr/bin/env bash
# Runs the fuzz targets whose package or name matches a pattern, one after another.
# usage: fuzz.sh [DURATION [PATTERN]]; the default is 30s for every target
set -euo pipefail
cd "$(dirname "$0")/.."

duration=${1:-30s}
pattern=${2:-.}
failed=
while IFS=: read -r file declaration; do
	name=${declaration#func }
	echo "$file $name"
	go test -C "$(dirname "$file")" -run '^$' -fuzz "^$name\$" -fuzztime "$duration" </dev/null || failed+=" $name"
done < <(git grep --untracked -o -E '^func Fuzz[A-Za-z0-9_]*' -- '*_test.go' | grep -E "$pattern")
if [ -n "$failed" ]; then
	echo "these targets failed:$failed" >&2
	exit 1
fi
