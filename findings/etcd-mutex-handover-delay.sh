#!/usr/bin/env bash
# Software: go.etcd.io/etcd/client/v3 and server/v3 v3.7.4; Go 1.26.
# Expected: on loopback and without fsync, a contended concurrency.Mutex passes on within a few milliseconds.
# Observed: each of four contenders waits about 100 ms per turn, although none keeps the lock. A waiter watches its
#   predecessor from a past revision, and the server catches such watches up only every 100 ms.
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
	"slices"
	"sync"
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

	const contenders, turns = 4, 20
	waits := make([]time.Duration, contenders*turns)
	var running sync.WaitGroup
	for i := range contenders {
		mutex := concurrency.NewMutex(must(concurrency.NewSession(client)), "a")
		running.Go(func() {
			for turn := range turns {
				started := time.Now()
				check(mutex.Lock(ctx))
				waits[i*turns+turn] = time.Since(started)
				check(mutex.Unlock(ctx))
			}
		})
	}
	running.Wait()
	slices.Sort(waits)
	fmt.Println("median wait:", waits[len(waits)/2].Round(50*time.Millisecond))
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

want="median wait: 100ms"
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
