package main

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestPositions_PrecedeACommandThatMayLoseData(t *testing.T) {
	const partitions = `{"count":2,"partitions":[
{"id":"partition-0","state":"offline","replicas":[
	{"node":"a","state":"learner","position":{"epoch":3,"sequence":17},"incomplete":true},
	{"node":"b","state":"learner","position":{"epoch":4,"sequence":500}},
	{"node":"c","state":"in_sync"}]},
{"id":"partition-1","state":"healthy","replicas":[{"node":"b","state":"in_sync"},{"node":"c","state":"learner"}]}]}`
	for command, wantPosts := range map[string]int64{
		"promote b": 1, "promote b --dry-run": 0, "remove c --force": 1, "remove c --force --dry-run": 0,
	} {
		var posts atomic.Int64
		post := func(w http.ResponseWriter, r *http.Request) {
			posts.Add(1)
			respondWith(http.StatusOK, "application/json", `{"version":9}`)(w, r)
		}
		addr := startFakeNode(t, map[string]http.HandlerFunc{
			"/partitions":         respondWith(http.StatusOK, "application/json", partitions),
			"/partitions/promote": post, "/nodes/c/remove": post,
		})

		code, stdout, stderr := runCLI(t.Context(), append(strings.Fields(command), "--addr", addr)...)

		wantContains(t, command, stdout, "epoch 3, write 17, incomplete", "epoch 4, write 500", "not reported")
		if code != exitOK || posts.Load() != wantPosts || strings.Contains(stdout, "partition-1") {
			t.Errorf("%s: got exit %d after %d operations, want %d:\n%s%s",
				command, code, posts.Load(), wantPosts, stdout, stderr)
		}
	}
}

func TestPositions_NameThePartitionsThatRestartEmpty(t *testing.T) {
	const partitions = `{"count":3,"partitions":[{"id":"partition-0","state":"offline","replicas":[]},
{"id":"partition-1","state":"offline","replicas":[{"node":"b","state":"in_sync"}]},
{"id":"partition-2","state":"offline","replicas":[{"node":"b","state":"in_sync"},{"node":"c","state":"in_sync"}]}]}`
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions": respondWith(http.StatusOK, "application/json", partitions),
	})
	for command, want := range map[string]string{"promote a": "partition-0", "remove b --force": "partition-1"} {
		_, stdout, _ := runCLI(t.Context(), append(strings.Fields(command), "--dry-run", "--addr", addr)...)
		if !strings.Contains(stdout, want+" restarts EMPTY") || strings.Count(stdout, "EMPTY") != 1 {
			t.Errorf("%s: got %q, want a warning only about %s", command, stdout, want)
		}
	}
}

func TestDryRun_ShowsTheLastKnownPositionsWithoutAQuorum(t *testing.T) {
	t.Parallel()
	const partitions = `{"count":1,"partitions":[
		{"id":"partition-0","state":"unknown","epoch":2,"replicas":[{"node":"a","state":"learner"}]}]}`
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions": respondWith(http.StatusOK, "application/json", partitions),
	})
	_, out, stderr := runCLI(t.Context(), "promote", "a", "--dry-run", "--addr", addr)
	wantContains(t, "promote", out+stderr, "partition-0", "learner")
}
