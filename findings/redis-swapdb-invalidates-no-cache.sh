#!/usr/bin/env bash
# Software: github.com/redis/rueidis v1.0.80; Redis 7.0.15; Go 1.26.
# Expected: SWAPDB invalidates the keys that clients have cached, as FLUSHDB does.
# Observed: Redis sends no invalidation, so the client keeps serving the old database. A FLUSHDB of another, empty
# database does invalidate the key.
#   at first: cached blue, stored blue
#   after SWAPDB: cached blue, stored red
#   after FLUSHDB: cached red, stored red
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
	run := func(words ...string) { check(client.Do(ctx, client.B().Arbitrary(words...).Build()).Error()) }
	show := func(when string) {
		time.Sleep(time.Second) // An invalidation would arrive in this time.
		cached := must(client.DoCache(ctx, client.B().Get().Key("color").Cache(), time.Hour).ToString())
		stored := must(client.Do(ctx, client.B().Get().Key("color").Build()).ToString())
		fmt.Printf("%s: cached %s, stored %s\n", when, cached, stored)
	}
	run("SET", "color", "red")
	run("MOVE", "color", "1")
	run("SET", "color", "blue")
	show("at first")
	run("SWAPDB", "0", "1")
	show("after SWAPDB")
	run("EVAL", "redis.call('SELECT', 2) return redis.call('FLUSHDB')", "0")
	show("after FLUSHDB")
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
go get github.com/redis/rueidis@v1.0.80
go run . "$dir/redis.sock" >output

want="at first: cached blue, stored blue
after SWAPDB: cached blue, stored red
after FLUSHDB: cached red, stored red"
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
