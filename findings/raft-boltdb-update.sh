#!/usr/bin/env bash
# Software: github.com/hashicorp/raft-boltdb/v2 v2.3.1, github.com/hashicorp/raft v1.7.3 and
#           github.com/hashicorp/go-metrics v0.7.0, which github.com/hashicorp/memberlist v0.7.0 requires; Go 1.26.
# Expected: a program that uses raft and raft-boltdb still builds after a minor update of memberlist.
# Observed: `go build` and `go mod tidy` fail. raft and raft-boltdb import go-metrics/compat, which v0.7.0 removed.
#           The same program builds with memberlist v0.6.0 and go-metrics v0.6.0.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and
# fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS=-mod=mod
differs=0

# saw WANTED NAME CMD... runs a command and compares its result with WANTED, which is either "works"
# or a substring of the expected error.
saw() {
	local wanted=$1 name=$2 out got=works
	shift 2
	out=$("$@" 2>&1) || got="fails: $(grep -v '^go: downloading' <<<"$out" | tail -n 1)"
	echo "$name: $got"
	case $got in *"$wanted"*) ;; *) echo "  this is new; it was: $wanted" && differs=1 ;; esac
}

# program VERSION writes a program that uses that version of memberlist and go-metrics.
# go.mod pins every imported module, so the go command never selects a newer raft.
program() {
	rm -f go.sum
	cat >go.mod <<-MOD
		module example.com/program

		go 1.26.0

		require (
			github.com/hashicorp/go-metrics $1
			github.com/hashicorp/memberlist $1
			github.com/hashicorp/raft v1.7.3
			github.com/hashicorp/raft-boltdb/v2 v2.3.1
		)
	MOD
	cat >main.go <<-'GO'
		package main

		import (
			"github.com/hashicorp/memberlist"
			"github.com/hashicorp/raft"
			raftboltdb "github.com/hashicorp/raft-boltdb/v2"
		)

		var _ raft.LogStore = (*raftboltdb.BoltStore)(nil)

		func main() { memberlist.DefaultLANConfig() }
	GO
}

for version in v0.7.0 v0.6.0; do
	wanted=works
	if [ $version = v0.7.0 ]; then wanted=go-metrics/compat; fi
	echo "with memberlist $version:"
	program $version
	saw $wanted "go build" go build -o program .
	saw $wanted "go mod tidy" go mod tidy
	saw works "raft is still v1.7.3" grep -q 'hashicorp/raft v1\.7\.3' go.mod
done
exit $differs
