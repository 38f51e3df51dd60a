#!/usr/bin/env bash
# Software: github.com/coder/websocket v1.8.15; Go 1.26.8.
# Expected: a handler that reads with a context, and calls Close(StatusGoingAway) when that context ends, sends its
#           client the code 1001.
# Observed: the canceled Read has already closed the TCP connection, without a close frame. The client gets no code,
#           which a browser reports as 1006.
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

require github.com/coder/websocket v1.8.15
MOD
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/coder/websocket"
)

func main() {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := websocket.Accept(w, r, nil)
		if err != nil {
			panic(err)
		}
		defer conn.Close(websocket.StatusGoingAway, "")
		ctx, cancel := context.WithTimeout(r.Context(), 500*time.Millisecond)
		defer cancel()
		if r.URL.Path == "/reads" {
			conn.Read(ctx)
		}
		<-ctx.Done()
	}))
	defer server.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, kind := range []string{"waits", "reads"} {
		conn, _, err := websocket.Dial(ctx, server.URL+"/"+kind, nil)
		if err != nil {
			panic(err)
		}
		_, _, err = conn.Read(ctx)
		fmt.Printf("the handler %s: code %d\n", kind, websocket.CloseStatus(err))
	}
}
GO

want='the handler waits: code 1001
the handler reads: code -1'
got=$(go run -mod=mod .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
