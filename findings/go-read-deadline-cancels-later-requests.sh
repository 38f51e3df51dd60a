#!/usr/bin/env bash
# Software: Go 1.26.8; net/http.
# Expected: a deadline that a handler sets with ResponseController.SetReadDeadline concerns its own request.
# Observed: on HTTP/1.1, if the deadline passes during a request without a body, the server cancels the context of the
#           connection, and keeps the connection open. Each later request on it starts with a canceled context.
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
MOD
cat >main.go <<'GO'
package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"time"
)

func main() {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Context().Err())
		if r.URL.Path == "/slow" {
			http.NewResponseController(w).SetReadDeadline(time.Now().Add(10 * time.Millisecond))
			time.Sleep(time.Second)
		}
	}))
	defer server.Close()
	for _, path := range []string{"/fast", "/slow", "/fast", "/fast"} {
		response, err := server.Client().Get(server.URL + path)
		if err != nil {
			panic(err)
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		fmt.Printf("%s starts with: %s\n", path, body)
	}
}
GO

want='/fast starts with: <nil>
/slow starts with: <nil>
/fast starts with: context canceled
/fast starts with: context canceled'
got=$(go run -mod=mod .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
