package main

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
)

func TestStatus_ShowsDamageAndCopies(t *testing.T) {
	t.Parallel()
	report := api.NewTableReport()
	report.Copies = []api.CopyStats{
		{Partition: "partition-1", Node: "node-1", BytesLeft: 300 << 20, SecondsLeft: 90.2},
		{Partition: "partition-2", Node: "node-1", SecondsLeft: -1, FallingBehind: true},
		{Partition: "partition-3", Node: "node-1", SecondsLeft: -1},
	}
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions/stats": respondWith(http.StatusOK, "application/json",
			`{"states":{},"data_problems":[{"text":"node-2 has damaged data"}]}`),
		"/tables": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(report)
		},
	})
	_, out, _ := runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status", out, "problem     node-2 has damaged data",
		"partition-1 to node-1: 300.0 MiB left, about 1m30s", "left, falling behind", "left, no estimate yet")
}

func TestStatus_SucceedsWithoutCopyProgress(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{"/tables": http.NotFound})
	_, out, _ := runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status", out, "the progress of copies are unknown", "NODE")
}

// A node answers this read without credentials, and then omits the application's errors.
func TestStatus_ShowsTheErrorsOfProblemsToAnOperator(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions/stats": func(w http.ResponseWriter, r *http.Request) {
			text := "see the log"
			if r.Header.Get("Authorization") == "Bearer operator" {
				text = "last error: a bug"
			}
			body := `{"states":{},"service_problems":[{"text":"` + text + `"}]}`
			respondWith(http.StatusOK, "application/json", body)(w, r)
		},
	})
	for token, want := range map[string]string{"operator": "a bug", "reader": "see the log", "": "see the log"} {
		_, out, _ := runCLI(t.Context(), "status", "--addr", addr, "--token", token)
		wantContains(t, "status", out, want)
	}
}

func TestStatus_ShowsLaggingReplicas(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/nodes": respondWith(http.StatusOK, "application/json",
			`{"nodes":[{"id":"node-3","status":"active","lagging":16}]}`),
	})
	_, out, _ := runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status", out, "lagging     node-3 is behind in 16 of its replicas")
}
