package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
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

func TestMachineSkip_SaysWhatItHasSkippedAndWhatToDoNext(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/tables/kv/skip": respondWith(http.StatusOK, "application/json", `{"version":7}`),
	})
	args := []string{"machine", "skip", "kv", "partition-4", "900", "--addr", addr}

	_, stdout, stderr := runCLI(t.Context(), args...)
	wantContains(t, "the skip", stdout+stderr, `Skipped command 900 of state machine "kv" in partition-4`,
		"have logged its key", `"clusterkit status"`)

	_, stdout, stderr = runCLI(t.Context(), append(args, "--json")...)
	var result adminclient.Result
	if err := json.Unmarshal([]byte(stdout), &result); err != nil || result.Version != 7 {
		t.Errorf("got %q, want only the result as JSON: %v", stdout+stderr, err)
	}
}
