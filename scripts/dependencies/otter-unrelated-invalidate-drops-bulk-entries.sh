#!/usr/bin/env bash
# Software: github.com/maypok86/otter/v2 v2.4.0.
# Expected: Invalidate affects only its key.
# Observed: a bulk loader may return more keys than BulkGet requested, and the cache stores them. One Invalidate of an
#           unrelated, absent key during the load makes the cache drop these extra entries.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and fails if the
# behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath" CGO_ENABLED=0

cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/maypok86/otter/v2"
)

// cachedEntries requests one key from a loader that returns 100, and runs concurrent during the load.
func cachedEntries(concurrent func(*otter.Cache[int, int])) int {
	cache := otter.Must(&otter.Options[int, int]{})
	loading, resume := make(chan struct{}), make(chan struct{})
	loader := otter.BulkLoaderFunc[int, int](func(context.Context, []int) (map[int]int, error) {
		close(loading)
		<-resume
		page := make(map[int]int)
		for key := range 100 {
			page[key] = key
		}
		return page, nil
	})
	var caller sync.WaitGroup
	caller.Go(func() { cache.BulkGet(context.Background(), []int{0}, loader) })
	<-loading
	concurrent(cache)
	close(resume)
	caller.Wait()
	return cache.EstimatedSize()
}

func main() {
	without := cachedEntries(func(*otter.Cache[int, int]) {})
	with := cachedEntries(func(cache *otter.Cache[int, int]) { cache.Invalidate(5000) })
	fmt.Printf("entries without the Invalidate: %d, with it: %d\n", without, with)
	if without != 100 || with != 1 {
		log.Fatal("the behavior has changed")
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/maypok86/otter/v2@v2.4.0 2>/dev/null
go run .
