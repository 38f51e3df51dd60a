#!/usr/bin/env bash
# Software: Go 1.26.8; net/http/httputil.
# Expected: if a backend fails in the middle of a body, the client of a ReverseProxy gets an error.
# Observed: that depends on a value in the request's context. If middleware gives the request a context that does not
#           derive from the server's, the proxy ends the body normally. The client gets status 200, a part of the
#           body, and no error.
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
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"time"
)

func main() {
	log.SetOutput(io.Discard)
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "first half")
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler) // the documented way to give up a response
	}))
	defer backend.Close()
	address, _ := url.Parse(backend.URL)
	proxy := httputil.NewSingleHostReverseProxy(address)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		parent := r.Context()
		if r.URL.Path == "/new" {
			parent = context.Background()
		}
		ctx, cancel := context.WithTimeout(parent, time.Minute)
		defer cancel()
		proxy.ServeHTTP(w, r.WithContext(ctx))
	}))
	defer front.Close()
	for _, kind := range []string{"derived", "new"} {
		response, err := http.Get(front.URL + "/" + kind)
		if err != nil {
			panic(err)
		}
		body, err := io.ReadAll(response.Body)
		fmt.Printf("%s context: %d %q %v\n", kind, response.StatusCode, body, err)
	}
}
GO

want='derived context: 200 "first half" unexpected EOF
new context: 200 "first half" <nil>'
got=$(go run -mod=mod .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
