#!/usr/bin/env bash
# Software: github.com/maypok86/otter/v2 v2.4.0.
# Expected: InvalidateAll has the effect of Invalidate on every key.
# Observed: Invalidate discards a load in flight, but InvalidateAll does not. The old value enters the cache after
#           InvalidateAll has returned, and later calls of Get receive it. The documentation calls this case
#           undefined.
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

type cache = otter.Cache[string, string]

// valueAfter changes the source and invalidates during a load. It returns the result of a later Get.
func valueAfter(invalidate func(*cache)) string {
	c := otter.Must(&otter.Options[string, string]{})
	source := "old"
	loading, resume := make(chan struct{}), make(chan struct{})
	signalLoading := sync.OnceFunc(func() { close(loading) })
	loader := otter.LoaderFunc[string, string](func(context.Context, string) (string, error) {
		value := source
		signalLoading()
		<-resume
		return value, nil
	})
	var first sync.WaitGroup
	first.Go(func() { c.Get(context.Background(), "key", loader) })
	<-loading
	source = "new"
	invalidate(c)
	close(resume)
	first.Wait()
	value, _ := c.Get(context.Background(), "key", loader)
	return value
}

func main() {
	one := valueAfter(func(c *cache) { c.Invalidate("key") })
	all := valueAfter((*cache).InvalidateAll)
	fmt.Printf("after Invalidate: %s, after InvalidateAll: %s\n", one, all)
	if one != "new" || all != "old" {
		log.Fatal("the behavior has changed")
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/maypok86/otter/v2@v2.4.0 2>/dev/null
go run .
