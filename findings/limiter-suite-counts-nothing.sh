#!/usr/bin/env bash
# Software: github.com/ulule/limiter/v3 v3.11.2; Go 1.26.
# Expected: tests.TestStoreConcurrentAccess fails for a store that loses increments. It makes 250,000
#   requests against a limit of 100,000, and is documented to verify that the store works as expected.
# Observed: it passes for a store that counts nothing. It checks only for errors and for a zero result.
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

require github.com/ulule/limiter/v3 v3.11.2
MOD
cat >store_test.go <<'GO'
package program

import (
	"context"
	"testing"

	"github.com/ulule/limiter/v3"
	"github.com/ulule/limiter/v3/drivers/store/tests"
)

// unlimited allows every request.
type unlimited struct{ limiter.Store }

func (unlimited) Get(_ context.Context, _ string, rate limiter.Rate) (limiter.Context, error) {
	return limiter.Context{Limit: rate.Limit, Remaining: rate.Limit}, nil
}

func TestStoreThatCountsNothing(t *testing.T) {
	tests.TestStoreConcurrentAccess(t, unlimited{})
}
GO

want="--- PASS: TestStoreThatCountsNothing"
got=$(go test -v . | grep -Eo '^--- [A-Z]+: [A-Za-z]+' || true)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
