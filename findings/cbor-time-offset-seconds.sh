#!/usr/bin/env bash
# Software: github.com/fxamacker/cbor/v2 v2.10.0; Go 1.26.
# Expected: with TimeRFC3339Nano, a time.Time comes back as the same instant, or Marshal fails.
# Observed: if the zone offset has seconds, as Africa/Monrovia had until 1972, the instant moves by those
#           seconds without an error. time.Format keeps the local time and truncates the offset.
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

go 1.26.0

require github.com/fxamacker/cbor/v2 v2.10.0
MOD
cat >main.go <<'GO'
package main

import (
	"fmt"
	"time"

	"github.com/fxamacker/cbor/v2"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	mode, err := cbor.EncOptions{Time: cbor.TimeRFC3339Nano}.EncMode()
	check(err)
	sent := time.Date(1971, 6, 1, 12, 0, 0, 0, time.FixedZone("MMT", -(44*60+30)))
	data, err := mode.Marshal(sent)
	check(err)
	var received time.Time
	check(cbor.Unmarshal(data, &received))
	fmt.Println("the instant moved by", received.Sub(sent))
}
GO

want="the instant moved by -30s"
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
