package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestStatus_ShowsTheLoadAndAsksForTheKeyWithCredentials(t *testing.T) {
	const stats = `{"states":{},"load":{"requests_per_second":1700,"imbalance":1.94,"balanced_by":"load",
		"nodes":[{"id":"node-1","requests_per_second":1100,"share_ratio":1.94}],
		"busiest_partitions":[{"id":"partition-5","requests_per_second":900}],
		"limit":{"cause":"key","text":"partition-5 has %s","advice":"use a finer key"}}}`
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/nodes": respondWith(http.StatusOK, "application/json", `{"nodes":[{"id":"node-1"},{"id":"web-1"}]}`),
		"/partitions/stats": func(w http.ResponseWriter, r *http.Request) {
			key := "one key"
			if r.Header.Get("Authorization") == "Bearer a-long-secret-token" {
				key = `the key acme\u001b[2J`
			}
			respondWith(http.StatusOK, "application/json", fmt.Sprintf(stats, key))(w, r)
		},
	})
	_, out, _ := runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status", out, "requests/s (max 1.94x fair share); primaries follow the load",
		"busiest     partition-5 (900/s)", "limit       partition-5 has one key", "advice      use a finer key",
		"LOAD", "/s (1.94x)\n", " -\n")

	t.Setenv("CLUSTERKIT_TOKEN", "a-long-secret-token")
	_, out, _ = runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status with a token", out, `partition-5 has the key acme\x1b[2J`)
	if strings.Contains(out, "\x1b") {
		t.Errorf("the output has an escape character: %q", out)
	}
}
