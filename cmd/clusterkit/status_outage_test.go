package main

import (
	"net/http"
	"testing"
)

func TestStatus_ShowsPartitionsThatRefuseWrites(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions/stats": respondWith(http.StatusOK, "application/json", `{"states":{"degraded":64},
			"refusing_writes":{"count":16,"too_few_in_sync":16,"text":"16 of 64 partitions refuse writes"}}`),
	})
	_, out, _ := runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status", out, "outage      16 of 64 partitions refuse writes")
}
