#!/usr/bin/env bash
# Software: github.com/maypok86/otter/v2 v2.4.0.
# Expected: an entry whose ExpiryCalculator returns zero or a negative duration has expired. time.Until returns such a
#           duration for a token whose deadline has passed. The documentation says to use a very long duration for no
#           expiry.
# Observed: such an entry never expires, while an entry with a lifetime of 1 ns does.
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
	"fmt"
	"log"
	"time"

	"github.com/maypok86/otter/v2"
)

func survives(lifetime time.Duration) bool {
	cache := otter.Must(&otter.Options[string, time.Duration]{
		ExpiryCalculator: otter.ExpiryWritingFunc(func(e otter.Entry[string, time.Duration]) time.Duration {
			return e.Value
		}),
	})
	cache.Set("token", lifetime)
	time.Sleep(50 * time.Millisecond)
	entry, found := cache.GetEntry("token")
	fmt.Printf("lifetime %v: cached %t, with %v left\n", lifetime, found, entry.ExpiresAfter())
	return found
}

func main() {
	if survives(time.Nanosecond) || !survives(0) || !survives(-time.Second) {
		log.Fatal("the behavior has changed")
	}
}
GO
go mod init example.com/program 2>/dev/null
go get github.com/maypok86/otter/v2@v2.4.0 2>/dev/null
go run .
