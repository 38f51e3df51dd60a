#!/usr/bin/env bash
# Software: github.com/redis/go-redis/v9 v9.18.0 and v9.24.0; Redis 7.0.15; Go 1.26.
# Expected: the client does not repeat a command whose successful reply it has read.
# Observed: if the first command of a pipeline gets an error such as NOREPLICAS, the whole pipeline runs four times over
# an intact connection. With the same commands in the other order, it runs once.
#   v9.18.0: set first, messages: 4
#   v9.18.0: publish first, messages: 1
#   v9.24.0: set first, messages: 4
#   v9.24.0: publish first, messages: 1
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

	check(client.ConfigSet(ctx, "min-replicas-to-write", "1").Err())
	set, publish := []any{"set", "color", "blue"}, []any{"publish", "news", "hello"}
	for _, commands := range [][][]any{{set, publish}, {publish, set}} {
		subscriber := client.Subscribe(ctx, "news")
		must(subscriber.Receive(ctx))
		pipe := client.Pipeline()
		pipe.Do(ctx, commands[0]...)
		pipe.Do(ctx, commands[1]...)
		if _, err := pipe.Exec(ctx); !redis.HasErrorPrefix(err, "NOREPLICAS") {
			log.Fatal("got ", err, ", want NOREPLICAS")
		}
		check(client.Publish(ctx, "news", "end").Err())
		messages := 0
		for must(subscriber.ReceiveMessage(ctx)).Payload != "end" {
			messages++
		}
		fmt.Println(commands[0][0], "first, messages:", messages)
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
for version in v9.18.0 v9.24.0; do
	go get "github.com/redis/go-redis/v9@$version"
	redis-cli -s redis.sock flushall >/dev/null
	go run . "$dir/redis.sock" | sed "s/^/$version: /"
done >output

want="v9.18.0: set first, messages: 4
v9.18.0: publish first, messages: 1
v9.24.0: set first, messages: 4
v9.24.0: publish first, messages: 1"
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
