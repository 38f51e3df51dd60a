#!/usr/bin/env bash
# Software: google.golang.org/grpc v1.86.0; Go 1.26.8.
# Expected: a handler can compress its response with SetSendCompressor if the client has advertised that compressor.
# Observed: under Server.ServeHTTP, the call fails and blames the client, although the request has the header
#           "grpc-accept-encoding: gzip". The same server and client work under Server.Serve.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and
# fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOTOOLCHAIN=go1.26.8

cat >go.mod <<'MOD'
module example.com/program

go 1.26.0

require google.golang.org/grpc v1.86.0
MOD
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

func compress(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	fmt.Println("SetSendCompressor:", grpc.SetSendCompressor(ctx, gzip.Name))
	return next(ctx, request)
}

func call(serve func(net.Listener) error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	go serve(listener)
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, new(grpc_health_v1.HealthCheckRequest)); err != nil {
		panic(err)
	}
}

func main() {
	server := grpc.NewServer(grpc.UnaryInterceptor(compress))
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	call(server.Serve)

	web := &http.Server{Protocols: new(http.Protocols)}
	web.Protocols.SetUnencryptedHTTP2(true)
	web.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Println("under ServeHTTP, the client accepts", r.Header.Get("Grpc-Accept-Encoding"))
		server.ServeHTTP(w, r)
	})
	call(web.Serve)
}
GO

want='SetSendCompressor: <nil>
under ServeHTTP, the client accepts gzip
SetSendCompressor: unable to set send compressor: client does not support compressor "gzip"'
got=$(go run -mod=mod .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
