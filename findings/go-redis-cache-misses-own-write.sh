#!/usr/bin/env bash
# Software: github.com/redis/go-redis/v9 v9.24.0; Redis 7.0.15; Go 1.26.
# Expected: with client-side caching, one goroutine on one connection reads the value that it has just written.
# Observed: Get often returns the value from before the acknowledged Set: 100 of 200 times in one run.
#   cache: false; more than a tenth of the reads are stale: false
#   cache: true; more than a tenth of the reads are stale: true
#
# Requires Go, a module proxy, and redis-server or Debian 12's apt. The script runs in a temporary directory, prints
# its results, and fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath"

if ! command -v redis-server >/dev/null; then
	mkdir -p lists/partial
	apt=(apt-get -qq -o "Dir::State::Lists=$dir/lists" -o "Dir::Cache=$dir")
	"${apt[@]}" update
	"${apt[@]}" download 'redis-server=5:7.0.15-*' 'redis-tools=5:7.0.15-*' libatomic1 libjemalloc2 liblzf1
	for package in *.deb; do dpkg-deb -x "$package" .; done
	export PATH=$dir/usr/bin:$PATH LD_LIBRARY_PATH=$dir/usr/lib/$(uname -m)-linux-gnu
fi
redis-server --port 0 --unixsocket redis.sock --save '' >redis.log &
timeout 30 sh -c 'until [ -S redis.sock ]; do sleep 0.1; done'

go mod init example.com/program
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx, addr := context.Background(), os.Args[1]
	for _, cache := range []*redis.ClientSideCacheConfig{nil, {}} {
		client := redis.NewClient(&redis.Options{Addr: addr, PoolSize: 1, ClientSideCacheConfig: cache})
		stale := 0
		for i := range 200 {
			check(client.Set(ctx, "counter", i, 0).Err())
			if must(client.Get(ctx, "counter").Int()) != i {
				stale++
			}
		}
		fmt.Printf("cache: %v; more than a tenth of the reads are stale: %v\n", cache != nil, stale > 20)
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
go get github.com/redis/go-redis/v9@v9.24.0
go run . "$dir/redis.sock" >output

want="cache: false; more than a tenth of the reads are stale: false
cache: true; more than a tenth of the reads are stale: true"
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
