#!/usr/bin/env bash
# Software: github.com/redis/go-redis/v9 v9.24.0; Redis 7.0.15; Go 1.26.
# Expected: EvalSha of a NewScriptServerSHA loads the script when the server lacks it. Its source says that it reloads
# after NOSCRIPT.
# Observed: it loads the script only once. After the server has dropped its scripts, every call fails.
#   on a new server: <nil>
#   after a flush: NOSCRIPT No matching script. Please use EVAL.
#   after a flush: NOSCRIPT No matching script. Please use EVAL.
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

	script := redis.NewScriptServerSHA("return 1")
	fmt.Println("on a new server:", script.EvalSha(ctx, client, nil).Err())
	check(client.ScriptFlush(ctx).Err())
	for range 2 {
		fmt.Println("after a flush:", script.EvalSha(ctx, client, nil).Err())
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
GO
go get github.com/redis/go-redis/v9@v9.24.0
go run . "$dir/redis.sock" >output

want="on a new server: <nil>
after a flush: NOSCRIPT No matching script. Please use EVAL.
after a flush: NOSCRIPT No matching script. Please use EVAL."
cat output
if [ "$(cat output)" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
