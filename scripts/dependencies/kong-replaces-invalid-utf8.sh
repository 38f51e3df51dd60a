#!/usr/bin/env bash
# Software: github.com/alecthomas/kong v1.17.0.
# Expected: a string argument has the bytes of the command line, as with package flag, or Parse fails.
# Observed: each byte that is not UTF-8 becomes U+FFFD without an error, because kong passes values through
#           encoding/json. A command that is given the Latin-1 file name "caf\xe9" gets another name.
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

go 1.27

require github.com/alecthomas/kong v1.17.0
MOD
cat >main.go <<'GO'
package main

import (
	"fmt"

	"github.com/alecthomas/kong"
)

func main() {
	var cli struct {
		File string `arg:""`
	}
	_, err := kong.Must(&cli).Parse([]string{"caf\xe9"})
	fmt.Printf("%+q %v\n", cli.File, err)
}
GO

want='"caf\ufffd" <nil>'
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
