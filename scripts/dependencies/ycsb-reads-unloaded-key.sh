#!/usr/bin/env bash
# Software: github.com/pingcap/go-ycsb v1.0.3.
# Expected: a workload without inserts reads only the records that the load phase has inserted.
# Observed: with requestdistribution=zipfian, the key range ends at recordcount instead of recordcount-1, so some
#           reads ask for a record that was never inserted. With uniform, all reads find their record.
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
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"

	"github.com/magiconair/properties"
	_ "github.com/pingcap/go-ycsb/pkg/workload"
	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

type store struct {
	ycsb.DB
	loaded, missing map[string]bool
}

func (s store) Insert(_ context.Context, _, key string, _ map[string][]byte) error {
	s.loaded[key] = true
	return nil
}

func (s store) Read(_ context.Context, _, key string, _ []string) (map[string][]byte, error) {
	if !s.loaded[key] {
		s.missing[key] = true
	}
	return nil, nil
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	for _, distribution := range []string{"uniform", "zipfian"} {
		core, err := ycsb.GetWorkloadCreator("core").Create(properties.LoadMap(map[string]string{
			"recordcount": "100", "readproportion": "1", "updateproportion": "0",
			"requestdistribution": distribution,
		}))
		check(err)
		ctx := core.InitThread(context.Background(), 0, 1)
		s := store{loaded: map[string]bool{}, missing: map[string]bool{}}
		for range 100 {
			check(core.DoInsert(ctx, s))
		}
		for range 100_000 {
			check(core.DoTransaction(ctx, s))
		}
		fmt.Printf("%s: %d keys were read but never inserted\n", distribution, len(s.missing))
	}
}
GO

want="uniform: 0 keys were read but never inserted
zipfian: 1 keys were read but never inserted"
got=$(go run . | grep -v '^Using')
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
