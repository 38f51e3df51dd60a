package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestMachineSkip_SendsTheExactIndexAndTheConsent(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		const want = `/tables/kv/skip {"partition":"partition-4","index":"4611686018427387907","accept_loss":true}`
		if body, _ := io.ReadAll(r.Body); r.URL.Path+" "+string(body) != want {
			t.Errorf("got %s %s, want %s", r.URL.Path, body, want)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"version":7}`)
	}))
	defer server.Close()
	code, _, stderr := runCLI(t.Context(),
		"machine", "skip", "kv", "partition-4", "4611686018427387907", "--accept-loss", "--addr", server.URL)
	if code != exitOK {
		t.Errorf("got exit %d: %s", code, stderr)
	}
}
