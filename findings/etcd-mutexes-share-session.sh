#!/usr/bin/env bash
# Software: go.etcd.io/etcd/client/v3 and server/v3 v3.7.4; Go 1.26.
# Expected: while one concurrency.Mutex holds a lock, TryLock of a second Mutex for that name fails with ErrLocked.
# Observed: it succeeds if both use one Session, because the key of a Mutex consists of the name and the session's lease.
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

	session := must(concurrency.NewSession(client))
	check(concurrency.NewMutex(session, "a").Lock(ctx))
	fmt.Println("other session:", concurrency.NewMutex(must(concurrency.NewSession(client)), "a").TryLock(ctx))
	fmt.Println("same session:", concurrency.NewMutex(session, "a").TryLock(ctx))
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

want="other session: mutex: Locked by another session
same session: <nil>"
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
