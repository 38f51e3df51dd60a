#!/usr/bin/env bash
# Software: github.com/alicebob/miniredis/v2 v2.40.0; go-redis v9.24.0; Redis 7.0.15; Go 1.26.
# Expected: ZADD with GT never lowers a score, as in Redis.
# Observed: miniredis honors GT alone, but ignores it together with INCR.
#   Redis: after GT: 5; after GT INCR: 5
#   miniredis: after GT: 5; after GT INCR: 4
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

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
)

func main() {
	for i, addr := range []string{os.Args[1], must(miniredis.Run()).Addr()} {
		fmt.Print([]string{"Redis: ", "miniredis: "}[i])
		run(context.Background(), redis.NewClient(&redis.Options{Addr: addr}))
	}
}

func run(ctx context.Context, client *redis.Client) {
	check(client.ZAdd(ctx, "scores", redis.Z{Score: 5, Member: "ann"}).Err())
	args := redis.ZAddArgs{GT: true, Members: []redis.Z{{Score: -1, Member: "ann"}}}
	check(client.ZAddArgs(ctx, "scores", args).Err())
	fmt.Print("after GT: ", must(client.ZScore(ctx, "scores", "ann").Result()))
	if err := client.ZAddArgsIncr(ctx, "scores", args).Err(); err != redis.Nil {
		check(err)
	}
	fmt.Println("; after GT INCR:", must(client.ZScore(ctx, "scores", "ann").Result()))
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
go get github.com/alicebob/miniredis/v2@v2.40.0 github.com/redis/go-redis/v9@v9.24.0
go run . "$dir/redis.sock" >output

want="Redis: after GT: 5; after GT INCR: 5
miniredis: after GT: 5; after GT INCR: 4"
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
