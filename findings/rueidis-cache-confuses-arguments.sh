#!/usr/bin/env bash
# Software: github.com/redis/rueidis v1.0.69 and v1.0.80; Redis 7.0.15; Go 1.26.
# Expected: DoCache returns the reply to the command that it was given.
# Observed: v1.0.69 takes LRANGE 1 112 and LRANGE 11 12 for the same command, and returns the cached reply of the first
# for the second. v1.0.80 tells them apart.
#   v1.0.69: elements: 112 and 112
#   v1.0.80: elements: 112 and 2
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
	"crypto/tls"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	"github.com/redis/rueidis"
)

func main() {
	ctx, addr := context.Background(), os.Args[1]
	client := must(rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, DialCtxFn: dial}))
	check(client.Do(ctx, client.B().Rpush().Key("list").Element(make([]string, 200)...).Build()).Error())
	length := func(start, stop int64) int {
		command := client.B().Lrange().Key("list").Start(start).Stop(stop).Cache()
		return len(must(client.DoCache(ctx, command, time.Minute).AsStrSlice()))
	}
	fmt.Println("elements:", length(1, 112), "and", length(11, 12))
}

func dial(_ context.Context, path string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
	return net.Dial("unix", path)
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
for version in v1.0.69 v1.0.80; do
	go get "github.com/redis/rueidis@$version"
	redis-cli -s redis.sock flushall >/dev/null
	go run . "$dir/redis.sock" | sed "s/^/$version: /"
done >output

want="v1.0.69: elements: 112 and 112
v1.0.80: elements: 112 and 2"
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
