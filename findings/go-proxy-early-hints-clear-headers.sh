#!/usr/bin/env bash
# Software: Go 1.26.8; net/http/httputil.
# Expected: a response header that middleware sets before it calls a ReverseProxy reaches the client. For a handler,
#           net/http keeps the headers after an informational response.
# Observed: if the backend sends 103 Early Hints first, the proxy clears the header map. The final response lacks the
#           middleware's header.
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
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
)

func main() {
	page := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hints" {
			w.Header().Set("Link", "</style.css>; rel=preload")
			w.WriteHeader(http.StatusEarlyHints)
		}
		fmt.Fprint(w, "page")
	})
	backend := httptest.NewServer(page)
	defer backend.Close()
	address, _ := url.Parse(backend.URL)
	try := func(name string, next http.Handler, path string) {
		front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Request-Id", "7")
			next.ServeHTTP(w, r)
		}))
		defer front.Close()
		response, err := http.Get(front.URL + path)
		if err != nil {
			panic(err)
		}
		response.Body.Close()
		fmt.Printf("%s: %q\n", name, response.Header["Request-Id"])
	}
	try("handler with hints", page, "/hints")
	try("proxy without hints", httputil.NewSingleHostReverseProxy(address), "/")
	try("proxy with hints", httputil.NewSingleHostReverseProxy(address), "/hints")
}
GO

want='handler with hints: ["7"]
proxy without hints: ["7"]
proxy with hints: []'
got=$(go run -mod=mod .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
