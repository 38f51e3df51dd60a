#!/usr/bin/env bash
# Software: github.com/fxamacker/cbor/v2 v2.10.0; Go 1.26.
# Expected: a pointer to the zero time.Time comes back as such a pointer, as it does with encoding/json.
# Observed: it comes back as nil without an error, because the encoder writes the zero time as null.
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
	"encoding/json"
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
	var fromCBOR, fromJSON *time.Time
	data, err := mode.Marshal(new(time.Time))
	check(err)
	check(cbor.Unmarshal(data, &fromCBOR))
	data, err = json.Marshal(new(time.Time))
	check(err)
	check(json.Unmarshal(data, &fromJSON))
	fmt.Printf("nil after CBOR: %t, nil after JSON: %t\n", fromCBOR == nil, fromJSON == nil)
}
GO

want="nil after CBOR: true, nil after JSON: false"
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
