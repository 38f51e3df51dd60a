#!/usr/bin/env bash
# Software: github.com/pingcap/go-ycsb v1.0.3; Go 1.26.
# Expected: with core_workload_insertion_retry_limit=3, the load phase retries a failed insert up to three times.
# Observed: the condition is inverted. It repeats a successful insert three times, and never retries a failed one.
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

go 1.26.0

require github.com/pingcap/go-ycsb v1.0.3
MOD
cat >main.go <<'GO'
package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/magiconair/properties"
	_ "github.com/pingcap/go-ycsb/pkg/workload"
	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

type store struct {
	ycsb.DB
	result error
	calls  int
}

func (s *store) Insert(context.Context, string, string, map[string][]byte) error {
	s.calls++
	return s.result
}

func main() {
	core, err := ycsb.GetWorkloadCreator("core").Create(properties.LoadMap(map[string]string{
		"recordcount":                            "100",
		"core_workload_insertion_retry_limit":    "3",
		"core_workload_insertion_retry_interval": "0",
	}))
	if err != nil {
		panic(err)
	}
	ctx := core.InitThread(context.Background(), 0, 1)
	for _, result := range []error{nil, errors.New("timeout")} {
		s := &store{result: result}
		err := core.DoInsert(ctx, s)
		fmt.Printf("error: %v, calls: %d\n", err, s.calls)
	}
}
GO

want="error: <nil>, calls: 4
error: timeout, calls: 1"
got=$(go run . | grep -v '^Using')
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
