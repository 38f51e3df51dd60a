#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7; Go 1.26.
# Expected: with an Options.CacheSize of 8 MiB and a MemTableSize of 4 MiB, repeated reads of one key hit the block
#           cache. The documentation of CacheSize mentions only blocks.
# Observed: after 20 MB of writes the cache is empty, and it stays empty while the database is idle. Every read loads
#           and decompresses its block again. Pebble charges memtables to the cache, including the spare one that it
#           keeps for reuse, so two memtables of 4 MiB fill it. With a 16 MiB cache the same reads hit.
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
