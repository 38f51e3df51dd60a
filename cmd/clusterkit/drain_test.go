package main

import (
	"net/http"
	"sync/atomic"
	"testing"
)

func TestDrain_PrintsWhatBlocksIt(t *testing.T) {
	t.Parallel()
	var polls atomic.Int32
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/nodes/a/drain": func(w http.ResponseWriter, r *http.Request) {
			body := `{"done":true}`
			if r.Method == http.MethodGet && polls.Add(1) == 1 {
				body = `{"replicas_left":2,"blocked":"no node has room"}`
			}
			respondWith(http.StatusOK, "application/json", body)(w, r)
		},
	})
	_, _, stderr := runCLI(t.Context(), "drain", "a", "--wait", "--addr", addr)
	wantContains(t, "the progress", stderr, "a has 2 replicas, 0 of them primaries; no node has room")
}
