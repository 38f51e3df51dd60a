#!/usr/bin/env bash
# Software: net/http of Go 1.26.8.
# Expected: the documentation of Request.Proto says that a client ignores it. A proxy that builds its outgoing Request
#           as a struct, and sets "Expect: 100-continue", should therefore keep the body until the backend asks for it.
# Observed: over HTTP/1.1, the transport waits only if ProtoMajor and ProtoMinor are set. Otherwise it sends the header
#           and also the body, so the proxy can no longer offer a refused request to another backend. Output:
#           "version 1.1: status 421, body read: false" and "version 0.0: status 421, body read: true".
#
# Requires Go. The script runs in a temporary directory, prints its results, and fails if the behavior no longer
# reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath" CGO_ENABLED=0 GOTOOLCHAIN=go1.26.8

cat >finding_test.go <<'GO'
package finding

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"
)

// body reports whether the transport has read it before closing it.
type body struct {
	isRead bool
	closed chan bool
}

func (b *body) Read(p []byte) (int, error) {
	if b.isRead {
		return 0, io.EOF
	}
	b.isRead = true
	return copy(p, "x"), nil
}

func (b *body) Close() error {
	b.closed <- b.isRead
	return nil
}

func readsRefusedBody(t *testing.T, version int) bool {
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(500 * time.Millisecond) // The backend finds out that another one owns the key.
		w.WriteHeader(http.StatusMisdirectedRequest)
	}))
	defer backend.Close()
	address, _ := url.Parse(backend.URL)
	upload := &body{closed: make(chan bool, 2)}
	response, err := (&http.Transport{ExpectContinueTimeout: time.Minute}).RoundTrip(&http.Request{
		Method: http.MethodPost, URL: address, Header: http.Header{"Expect": {"100-continue"}},
		Body: upload, ContentLength: 1, ProtoMajor: version, ProtoMinor: version,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	isRead := <-upload.closed
	t.Logf("version %d.%[1]d: status %d, body read: %t", version, response.StatusCode, isRead)
	return isRead
}

func TestFinding(t *testing.T) {
	if readsRefusedBody(t, 1) || !readsRefusedBody(t, 0) {
		t.Fatal("the behavior has changed")
	}
}
GO
go mod init example.com/finding 2>/dev/null
go test -vet=off -v -timeout 1m .
