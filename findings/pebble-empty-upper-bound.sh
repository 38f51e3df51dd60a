#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7; Go 1.26.
# Expected: an iterator with an empty, non-nil UpperBound has no keys, because no key is less than the empty key.
#           In any case, the same options on the same data always give the same keys.
# Observed: the result depends on earlier iterators. The first iterator of the process returns all 3 keys. After an
#           iterator with other bounds has been closed, the same options return 0 keys. Pebble copies the bounds
#           into a buffer of a pooled iterator (processBounds). Copying an empty bound into a new iterator's nil
#           buffer gives nil, which means "no bound".
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and fails if the
# behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS=-mod=mod CGO_ENABLED=0

cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func count(db *pebble.DB, upperBound []byte) (keys int) {
	iterator, err := db.NewIter(&pebble.IterOptions{UpperBound: upperBound})
	check(err)
	for valid := iterator.First(); valid; valid = iterator.Next() {
		keys++
	}
	check(iterator.Close())
	return keys
}

func main() {
	db, err := pebble.Open("db", &pebble.Options{FS: vfs.NewMem()})
	check(err)
	for _, key := range []string{"a", "b", "c"} {
		check(db.Set([]byte(key), nil, pebble.NoSync))
	}
	first := count(db, []byte{})
	count(db, []byte("z"))
	fmt.Printf("first=%d later=%d\n", first, count(db, []byte{}))
	check(db.Close())
}
GO
go mod init finding 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go build -o finding .
# One processor and no garbage collection keep the closed iterator in pebble's sync.Pool.
output=$(GOMAXPROCS=1 GOGC=off ./finding)
echo "$output"
[ "$output" = "first=3 later=0" ]
