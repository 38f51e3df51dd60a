#!/usr/bin/env bash
# Measures examples/server-side of an earlier commit and of this checkout, each by its own kvlab, and a replica.Table on disk
# and in memory: five nodes, 64 calls at once, all in turn. It prints medians, and their ratios to the earlier store.
#
#	bench/before.sh COMMIT [ROUNDS]
set -euo pipefail
commit=${1:?name the commit to compare with} rounds=${2:-3}
cd "$(dirname "$0")/.."
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/source"
git archive "$commit" | tar -x -C "$dir/source"

build() { # CHECKOUT NAME
	go build -C "$1/examples" -buildvcs=false -o "$dir/$2/" ./server-side
	go build -C "$(echo "$1"/*/kvlab)" -buildvcs=false -o "$dir/$2/" .
}
build "$dir/source" before
build . now
go build -C bench -o "$dir/now/" ./tables
sync # what was built is not to go to the disk during a measurement

store() { "$dir/$1/kvlab" bench -bin "$dir/$1" -store server-side -nodes 5 -concurrency 64 "${@:2}"; }
table() { "$dir/now/tables" -concurrency 64 "$@" | sed 's/ at once://'; }
measure() { # NAME COMMAND...
	echo "round $round of $rounds: $1" >&2
	"${@:2}" | awk -v to="$dir/$1." '/^(write|read) / { print $3 >>(to $1) }'
}
for round in $(seq "$rounds"); do
	measure "before, HTTP" store before
	measure "now, HTTP" store now
	measure "before, client" store before -binary
	measure "now, client" store now -binary
	measure "table on disk" table
	measure "table in memory" table -volatile
done

median() { sort -n "$dir/$1" | sed -n "$(((rounds + 1) / 2))p"; }
echo "make bench-kv BEFORE=$commit: $(date -u +%F), $(nproc) cores, $(go env GOVERSION); medians of $rounds rounds"
for kind in write read; do
	printf '\n%-16s %9s %16s %18s\n' "${kind}s" "per s" "to before, HTTP" "to before, client"
	for name in {before,now}", HTTP" {before,now}", client" "table on disk" "table in memory"; do
		echo "$(median "$name.$kind") $(median "before, HTTP.$kind") $(median "before, client.$kind")" |
			awk -v name="$name" '{ printf "%-16s %9d %16.2f %18.2f\n", name, $1, $1 / $2, $1 / $3 }'
	done
done
