#!/usr/bin/env bash
# Software: github.com/redis/go-redis/v9 v9.18.0 and v9.24.0; Redis 7.0.15; Go 1.26.
# Expected: if OnConnect rejects a connection, the command returns the error of that hook.
# Observed: the client strips one layer from the error. If the hook wraps redis.Nil, as after looking for a marker key,
# Get returns a bare redis.Nil for a key that exists.
#   v9.18.0: error: redis: nil; equal to redis.Nil: true
#   v9.24.0: error: redis: nil; equal to redis.Nil: true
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
	check(redis.NewClient(&redis.Options{Addr: addr}).Set(ctx, "color", "blue", 0).Err())
	client := redis.NewClient(&redis.Options{Addr: addr, OnConnect: func(ctx context.Context, c *redis.Conn) error {
		if err := c.Get(ctx, "marker").Err(); err != nil {
			return fmt.Errorf("the server is not initialized: %w", err)
		}
		return nil
	}})
	err := client.Get(ctx, "color").Err()
	fmt.Printf("error: %v; equal to redis.Nil: %v\n", err, err == redis.Nil)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
GO
for version in v9.18.0 v9.24.0; do
	go get "github.com/redis/go-redis/v9@$version"
	redis-cli -s redis.sock flushall >/dev/null
	go run . "$dir/redis.sock" | sed "s/^/$version: /"
done >output

want="v9.18.0: error: redis: nil; equal to redis.Nil: true
v9.24.0: error: redis: nil; equal to redis.Nil: true"
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
