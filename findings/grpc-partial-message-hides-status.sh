#!/usr/bin/env bash
# Software: google.golang.org/grpc v1.85.0; Go 1.26.8.
# Expected: a proxy that loses its backend can end the call with the trailer "grpc-status: 14", and the client then
#           reports Unavailable.
# Observed: that holds only between two messages. If the proxy has passed on a part of a message, the client ignores
#           the status and reports Internal. A proxy must therefore hold back each message until it is complete.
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

require google.golang.org/grpc v1.85.0
MOD
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

func codeAfter(body []byte) string {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Write(body)
		w.(http.Flusher).Flush()
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "14")
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()
	conn, err := grpc.NewClient(server.Listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	stream, err := grpc_health_v1.NewHealthClient(conn).Watch(ctx, new(grpc_health_v1.HealthCheckRequest))
	for err == nil {
		_, err = stream.Recv()
	}
	return status.Code(err).String()
}

func main() {
	serving := []byte{0, 0, 0, 0, 2, 8, 1}
	fmt.Println("after a whole message:", codeAfter(serving))
	fmt.Println("after a part of it:", codeAfter(serving[:6]))
}
GO

want='after a whole message: Unavailable
after a part of it: Internal'
got=$(go run -mod=mod .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
