#!/usr/bin/env bash
# Software: github.com/go-redsync/redsync/v4 v4.18.1, with miniredis v2.35.0 as the server; Go 1.26.
# Expected: a TryLock that fails leaves the lock with its holder.
# Observed: if WithGenValueFunc returns a fixed owner name, the holder's second TryLock fails and releases the lock.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and
# fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath"

cat >go.mod <<'MOD'
module example.com/program

go 1.26.0

require (
	github.com/alicebob/miniredis/v2 v2.35.0
	github.com/go-redsync/redsync/v4 v4.18.1
)
MOD
cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"

	"github.com/alicebob/miniredis/v2"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/redigo"
	"github.com/gomodule/redigo/redis"
)

func main() {
	server := must(miniredis.Run())
	dial := func() (redis.Conn, error) { return redis.Dial("tcp", server.Addr()) }
	locks := redsync.New(redigo.NewPool(&redis.Pool{Dial: dial}))
	for _, owner := range []string{"ann", "bob", "ann", "bob"} {
		name := redsync.WithGenValueFunc(func() (string, error) { return owner, nil })
		fmt.Println(owner, "acquires:", locks.NewMutex("a", name).TryLock() == nil)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
GO

want="ann acquires: true
bob acquires: false
ann acquires: false
bob acquires: true"
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
