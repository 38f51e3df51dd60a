#!/usr/bin/env bash
# Software: github.com/maypok86/otter/v2 v2.4.0.
# Expected: with RefreshWriting(time.Second), the source receives about one request a second for a key.
# Observed: after a refresh has failed, the next Get starts another. 100 sequential calls send one request to a
#           healthy source, and 100 to a failing source. The callers see no error.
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
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/maypok86/otter/v2"
)

func refreshes(result error) (count int) {
	cache := otter.Must(&otter.Options[string, int]{
		RefreshCalculator: otter.RefreshWriting[string, int](time.Second),
		Executor:          func(task func()) { task() }, // Each refresh ends before the next Get.
		Logger:            &otter.NoopLogger{},
	})
	loader := otter.LoaderFunc[string, int](func(context.Context, string) (int, error) {
		count++
		return 1, result
	})
	cache.Set("key", 1)
	time.Sleep(1100 * time.Millisecond)
	for range 100 {
		if _, err := cache.Get(context.Background(), "key", loader); err != nil {
			log.Fatal(err)
		}
	}
	return count
}

func main() {
	healthy, failing := refreshes(nil), refreshes(errors.New("the source is down"))
	fmt.Printf("requests to a healthy source: %d, to a failing source: %d\n", healthy, failing)
	if healthy != 1 || failing != 100 {
		log.Fatal("the behavior has changed")
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/maypok86/otter/v2@v2.4.0 2>/dev/null
go run .
