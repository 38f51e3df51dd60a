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

func TestRemove_SaysWhatBecomesOfEachPartition(t *testing.T) {
	t.Parallel()
	const nodes = `"nodes":[{"id":"gone","status":"down"},{"id":"down-1","status":"down"},
		{"id":"down-2","status":"down"},{"id":"up-1","status":"active"},{"id":"up-2","status":"active"},
		{"id":"no-store","status":"active","marks":["store down"]}]`
	for _, tc := range []struct{ state, others, want string }{
		{"offline", ``, "restarts EMPTY with this command, because no replica of it remains."},
		{
			"offline", `,{"node":"down-1"}`,
			"then still waits for down-1, which is down. If you give that up too, the partition restarts empty.",
		},
		{
			"offline", `,{"node":"down-1"},{"node":"down-2"}`,
			"then still waits for down-1 and down-2, which are down. " +
				"If you give those up too, the partition restarts empty.",
		},
		{"offline", `,{"node":"no-store"}`, "then still waits for no-store, which is down."},
		{
			"offline", `,{"node":"up-1"},{"node":"up-2"}`,
			"then continues with the data on up-1 or up-2.\n",
		},
		{
			"offline", `,{"node":"up-1"},{"node":"down-1"}`,
			"may then still wait for down-1, which is down. " +
				"If you give that up too, the partition continues with the data on up-1.",
		},
		{
			"offline", `,{"node":"up-1","incomplete":true}`,
			`then has only an incomplete copy, on up-1. If it stays offline, see "clusterkit promote".`,
		},
		{
			"offline", `,{"node":"up-1","incomplete":true},{"node":"down-1"}`,
			"may then still wait for down-1, which is down. " +
				"If you give that up too, the partition has only an incomplete copy.",
		},
		{"unknown", `,{"node":"up-1"}`, "then has replicas on up-1. Without a quorum, their state is unknown."},
	} {
		partitions := `{"count":1,"partitions":[{"id":"partition-0","epoch":2,"state":"` + tc.state +
			`","replicas":[{"node":"gone"}` + tc.others + `]}]}`
		addr := startFakeNode(t, map[string]http.HandlerFunc{
			"/partitions": respondWith(http.StatusOK, "application/json", partitions),
			"/status":     respondWithStatus(nodes),
		})
		_, stdout, stderr := runCLI(t.Context(), "remove", "gone", "--force", "--dry-run", "--addr", addr)
		wantContains(t, "the dry run", stdout+stderr, "\npartition-0 "+tc.want)
	}
}

func TestRemove_WarnsOfTheLastInSyncReplica(t *testing.T) {
	t.Parallel()
	const partitions = `{"count":3,"partitions":[
{"id":"partition-0","state":"offline","replicas":[{"node":"a","state":"in_sync"},{"node":"b","state":"learner"}]},
{"id":"partition-1","state":"offline","replicas":[{"node":"a","state":"in_sync"},{"node":"b","state":"in_sync"}]},
{"id":"partition-2","state":"offline","replicas":[{"node":"a","state":"learner"},{"node":"b","state":"in_sync"}]}]}`
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions": respondWith(http.StatusOK, "application/json", partitions),
	})
	_, stdout, _ := runCLI(t.Context(), "remove", "a", "--force", "--dry-run", "--addr", addr)
	const want = "partition-0 loses any write that only a has, because no in-sync replica remains.\n"
	if !strings.Contains(stdout, want) || strings.Count(stdout, "loses") != 1 {
		t.Errorf("got %q, want only the warning %q", stdout, want)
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
