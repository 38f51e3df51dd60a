#!/usr/bin/env bash
# Software: github.com/maypok86/otter/v2 v2.4.0.
# Expected: one Get calls its loader at most once, as with singleflight. A concurrent Invalidate only keeps the result
#           out of the cache.
# Observed: the Get loads again after each Invalidate during its load, so three invalidations cost one caller four
#           loads in sequence. The comment of Get mentions this, and that of Invalidate does not.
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

	"github.com/maypok86/otter/v2"
)

func main() {
	cache := otter.Must(&otter.Options[string, int]{})
	loading, resume := make(chan struct{}, 1), make(chan struct{})
	go func() {
		defer close(resume)
		for range 3 {
			<-loading
			cache.Invalidate("key")
			resume <- struct{}{}
		}
	}()
	loads := 0
	cache.Get(context.Background(), "key", otter.LoaderFunc[string, int](func(context.Context, string) (int, error) {
		loads++
		loading <- struct{}{}
		<-resume
		return loads, nil
	}))
	fmt.Println("loads of one Get:", loads)
	if loads != 4 {
		log.Fatal("the behavior has changed")
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/maypok86/otter/v2@v2.4.0 2>/dev/null
go run .
