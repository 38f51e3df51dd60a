#!/usr/bin/env bash
# Software: go.etcd.io/etcd/client/v3 and server/v3 v3.7.4; Go 1.26.
# Expected: the locks "a" and "a/b" are independent, or else each excludes the other.
# Observed: a holder of "a/b" blocks "a", but a holder of "a" does not block "a/b".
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

require go.etcd.io/etcd/server/v3 v3.7.4
MOD
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"
	"net/url"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	config := embed.NewConfig()
	config.Dir = "data"
	config.LogLevel = "fatal"
	config.UnsafeNoFsync = true
	config.ListenClientUrls = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	config.ListenPeerUrls = config.ListenClientUrls
	server := must(embed.StartEtcd(config))
	<-server.Server.ReadyNotify()
	client := must(clientv3.NewFromURL(server.Clients[0].Addr().String()))
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	for _, names := range [][2]string{{"a/b", "a"}, {"a", "a/b"}} {
		first := concurrency.NewMutex(must(concurrency.NewSession(client)), names[0])
		second := concurrency.NewMutex(must(concurrency.NewSession(client)), names[1])
		check(first.Lock(ctx))
		fmt.Printf("%s, then %s: %v\n", names[0], names[1], second.TryLock(ctx))
		check(first.Unlock(ctx))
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

want="a/b, then a: mutex: Locked by another session
a, then a/b: <nil>"
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
