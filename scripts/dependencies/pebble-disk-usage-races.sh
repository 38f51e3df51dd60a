#!/usr/bin/env bash
# Software: github.com/cockroachdb/pebble/v2 v2.1.7.
# Expected: EstimateDiskUsage only reads, so several goroutines can call it while the store flushes.
# Observed: the race detector reports a data race in pebble's internal/manifest/annotator.go. The call caches sums in
#           the nodes of the current version, without the store's mutex. One goroutine grows a node's slice of cached
#           sums, which copies atomic values that another goroutine is writing. The same loop with SSTables and
#           WithApproximateSpanBytes has no race. Output: "EstimateDiskUsage: race", then "SSTables: no race".
#
# Requires Go, a C compiler and a module proxy. The script runs in a temporary directory, prints its results, and fails
# if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS='-mod=mod -trimpath' CGO_ENABLED=1 CGO_CFLAGS=-O0

cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func estimate(db *pebble.DB, method string) (err error) {
	start, end := []byte("a"), []byte("z")
	if method == "EstimateDiskUsage" {
		_, err = db.EstimateDiskUsage(start, end)
	} else {
		_, err = db.SSTables(pebble.WithKeyRangeFilter(start, end), pebble.WithApproximateSpanBytes())
	}
	return err
}

func main() {
	method := os.Args[1]
	db, err := pebble.Open(method, &pebble.Options{})
	check(err)
	var done atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for !done.Load() {
				check(estimate(db, method))
				runtime.Gosched()
			}
		})
	}
	for i := range 500 {
		check(db.Set(fmt.Appendf(nil, "key-%03d", i), []byte("value"), pebble.NoSync))
		check(db.Flush())
	}
	done.Store(true)
	readers.Wait()
	check(db.Close())
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go build -race -o finding .
output=$(for method in EstimateDiskUsage SSTables; do
	if ./finding $method 2>report; then
		echo "$method: no race"
	elif grep -q 'DATA RACE' report && grep -q 'manifest/annotator.go' report; then
		echo "$method: race"
	else
		cat report
	fi
done)
echo "$output"
[ "$output" = $'EstimateDiskUsage: race\nSSTables: no race' ]
