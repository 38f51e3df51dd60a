#!/usr/bin/env bash
# Software: github.com/pingcap/go-ycsb v1.0.3.
# Expected: the files workloads/workloada to workloadf use the request distribution that their own header names,
#           and workload E scans up to 100 records, as in the YCSB paper.
# Observed: five headers say zipfian, but the files set uniform. Workload E sets maxscanlength=1. Figures measured
#           with these files are not comparable with those of the original YCSB.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and
# fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS=-mod=mod

cat >go.mod <<'MOD'
module example.com/program

go 1.27

require github.com/pingcap/go-ycsb v1.0.3
MOD
go mod download github.com/pingcap/go-ycsb
cd "$(go list -m -f '{{.Dir}}' github.com/pingcap/go-ycsb)/workloads"

want="workloada: says zipfian, sets uniform
workloadb: says zipfian, sets uniform
workloadc: says zipfian, sets uniform
workloadd: says latest, sets latest
workloade: says zipfian, sets uniform
workloadf: says zipfian, sets uniform
maxscanlength=1"
got=$(
	for file in workload[a-f]; do
		says=$(sed -n 's/^# *Request distribution: \([a-z]*\).*/\1/p' "$file")
		sets=$(sed -n 's/^requestdistribution=\([a-z]*\).*/\1/p' "$file")
		echo "$file: says $says, sets $sets"
	done
	grep -o '^maxscanlength=[0-9]*' workloade
)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
