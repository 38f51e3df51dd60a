#!/usr/bin/env bash
# Software: the HTTP/2 server of net/http, Go 1.26.8.
# Expected: a client receives a status that the handler has flushed, even if the stream is reset afterwards. A proxy
#           relies on that when its backend fails, because a client may repeat a request that got no response.
# Observed: that holds only if the handler has set a header field. Without one, Flush does not wait for the HEADERS
#           frame, and the reset sometimes overtakes it. The client then sees INTERNAL_ERROR and no status:
#             with a header field: every status arrived
#             without one: some statuses were lost
#
# Requires Go and two cores. The script runs in a temporary directory, prints its results, and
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
	"time"
)

func outcome(setsHeader bool) string {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if setsHeader {
			w.Header().Set("Cache-Control", "no-store")
		}
		w.WriteHeader(http.StatusCreated)
		controller := http.NewResponseController(w)
		controller.Flush()
		controller.SetWriteDeadline(time.Now().Add(-time.Second)) // This ends the stream with a reset.
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	for range 20000 {
		response, err := server.Client().Get(server.URL)
		if err != nil {
			return "some statuses were lost"
		}
		response.Body.Close()
	}
	return "every status arrived"
}

func main() {
	fmt.Println("with a header field:", outcome(true))
	fmt.Println("without one:", outcome(false))
}
GO

want='with a header field: every status arrived
without one: some statuses were lost'
got=$(go run .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
