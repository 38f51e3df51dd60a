package main

import (
	"net/http"
	"strings"
	"testing"
)

func TestStatus_ShowsSingletons(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions/stats": respondWith(http.StatusOK, "application/json", `{"states":{},"singletons":[
			{"name":"billing","partition":"partition-3","epoch":4,"node":"node-2"},
			{"name":"mail","problem":"not running: partition-5 has no primary"}]}`),
	})
	_, out, _ := runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status", out,
		"singleton   billing on node-2 (partition-3, epoch 4)", "singleton   mail: not running: partition-5")
}

func TestStatus_ShowsTheFirstServiceProblems(t *testing.T) {
	t.Parallel()
	problems := strings.Repeat(`{"text":"a job fails"},`, maxListedProblems+1) + `{"text":"the last"}`
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions/stats": respondWith(http.StatusOK, "application/json",
			`{"states":{},"service_problems":[`+problems+`]}`),
	})
	_, out, _ := runCLI(t.Context(), "status", "--addr", addr)
	wantContains(t, "status", out, "problem     a job fails", "problem     2 more")
	_, out, _ = runCLI(t.Context(), "status", "--json", "--addr", addr)
	wantContains(t, "status --json", out, "the last")
}
