#!/usr/bin/env bash
# Software: github.com/redis/go-redis/v9 v9.18.0 and v9.24.0; Redis 7.0.15; Go 1.26.
# Expected: a call of ZRangeArgs returns the same members after a minor upgrade.
# Observed: with Rev and ByScore, the two releases need opposite orders of Start and Stop. The call that worked returns
# nothing, and no error.
#   v9.18.0: 1 to 2: [bob ann] 2 to 1: []
#   v9.24.0: 1 to 2: [] 2 to 1: [bob ann]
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
	client := redis.NewClient(&redis.Options{Addr: addr})

	check(client.ZAdd(ctx, "scores", redis.Z{Score: 1, Member: "ann"}, redis.Z{Score: 2, Member: "bob"}).Err())
	members := func(start, stop int) []string {
		args := redis.ZRangeArgs{Key: "scores", Start: start, Stop: stop, ByScore: true, Rev: true}
		return must(client.ZRangeArgs(ctx, args).Result())
	}
	fmt.Println("1 to 2:", members(1, 2), "2 to 1:", members(2, 1))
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
for version in v9.18.0 v9.24.0; do
	go get "github.com/redis/go-redis/v9@$version"
	redis-cli -s redis.sock flushall >/dev/null
	go run . "$dir/redis.sock" | sed "s/^/$version: /"
done >output

want="v9.18.0: 1 to 2: [bob ann] 2 to 1: []
v9.24.0: 1 to 2: [] 2 to 1: [bob ann]"
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
