#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7; Go 1.26.
# Expected: with Options.CacheSize of 8 MiB and MemTableSize of 4 MiB, one key that is read a thousand times comes from
#           the block cache. The documentation of CacheSize speaks of blocks alone.
# Really:   once 20 MB have been written, the cache holds nothing, and stays so while the database is idle: every read
#           goes to the file and decompresses its block again. Memtables are charged to the cache, and so is the spare
#           one that is kept for reuse: two of 4 MiB take all of it. With 16 MiB the same reads hit.
#
# It needs Go and a module proxy, works in a temporary folder, prints what it saw, and fails once that is different.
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
	"os"

	"github.com/cockroachdb/pebble/v2"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// hits returns how many blocks came from the cache in a thousand reads of one key.
func hits(cacheMiB int64) int64 {
	db, err := pebble.Open(fmt.Sprint("db-", cacheMiB), &pebble.Options{CacheSize: cacheMiB << 20, MemTableSize: 4 << 20})
	must(err)
	defer db.Close()
	for i := range 200_000 {
		must(db.Set(fmt.Appendf(nil, "key-%06d", i), make([]byte, 100), pebble.NoSync))
	}
	must(db.Flush())
	before := db.Metrics().BlockCache
	for range 1000 {
		_, value, err := db.Get([]byte("key-000042"))
		must(err)
		must(value.Close())
	}
	after := db.Metrics().BlockCache
	fmt.Printf("a cache of %2d MiB: %4d hits, %4d misses, %d bytes in it\n",
		cacheMiB, after.Hits-before.Hits, after.Misses-before.Misses, after.Size)
	return after.Hits - before.Hits
}

func main() {
	if small, large := hits(8), hits(16); small > 0 || large < 1000 {
		fmt.Println("this is new: there were no hits with 8 MiB, and some for each read with 16")
		os.Exit(1)
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go build -o program . 2>build.log || { cat build.log; exit 1; }
./program 2> >(grep -v 'WAL' >&2)
