package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func respondWithJSON(body string) http.HandlerFunc {
	return respondWith(http.StatusOK, "application/json", body)
}

func TestLists_ShowDetailsAndEscapeControlCharacters(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/partitions/stats": respondWithJSON(`{}`),
		"/partitions": respondWithJSON(`{"partitions":[{"id":"a\u001b[0m\u009b","state":"moving",
			"replicas":[{"node":"b\n","state":"learner","damaged":true}],"move":{"to":"b","reason":"heal"}}]}`),
		"/failovers": respondWithJSON(`{"failovers":[{"at":"2026-01-02T04:04:05+01:00","text":"a\u001b[0m\u009b"}]}`),
	})
	for args, want := range map[string]string{
		"partitions": `b\n (learner, damaged)  replica to b (heal)`, "partitions --json": `a\u001b[0m`,
		"failovers": `2026-01-02 03:04:05  a\x1b[0m`, "failovers --json": `a\u001b[0m`,
	} {
		_, out, stderr := runCLI(t.Context(), append(strings.Fields(args), "--addr", addr)...)
		wantContains(t, args, out+stderr, want)
		if strings.ContainsAny(out, "\x1b\u009b") {
			t.Errorf("%s printed a control character: %q", args, out)
		}
	}
}

func TestPartitions_ListsThousandsOrOnePage(t *testing.T) {
	t.Parallel()
	node := startNode(t, clusterkit.Options{NodeID: "node-1", Config: &clusterkit.Config{PartitionCount: 4096}})
	addr := "--addr=" + node.Snapshot().Node("node-1").IP
	if _, out, stderr := runCLI(t.Context(), "partitions", addr); strings.Count(out, "\npartition-") != 4096 {
		t.Errorf("got %d lines and %q, want a header and 4096 rows", strings.Count(out, "\n"), stderr)
	}
	_, out, _ := runCLI(t.Context(), "partitions", addr, "--offset=4000", "--limit=2", "--json")
	var list partitionList
	mustSucceed(t, json.Unmarshal([]byte(out), &list))
	if list.Count != 4096 || len(list.Partitions) != 2 || list.Partitions[0].ID != "partition-4000" {
		t.Errorf("got %+v, want two partitions from partition-4000", list)
	}
}

func TestLists_FollowAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, declareNothing)
		client := simulatedClient(t, c)
		partitions, failovers := &partitionsCmd{apiClient: client}, &failoversCmd{apiClient: client}
		wantContains(t, "failovers", outputOf(t, failovers), "node-0 has witnessed no failover since")
		if out := outputOf(t, partitions); !strings.Contains(out, "healthy") || strings.Contains(out, "(") {
			t.Errorf("want healthy partitions without remarks, got:\n%s", out)
		}

		c.Kill(1, 2)
		awaitOutput(t, failovers, "no quorum: node-0 has reached none")
		for _, partitions.JSON = range []bool{false, true} {
			if out := outputOf(t, partitions); strings.Contains(out, "healthy") || !strings.Contains(out, "unknown") {
				t.Errorf("want unknown states without a quorum, got:\n%s", out)
			}
		}
	})
}

func TestKey_ShowsUnknownStatesWithoutAQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, declareNothing)
		key := &keyCmd{apiClient: simulatedClient(t, c), Key: "user:123"}
		wantContains(t, "key", outputOf(t, key), "healthy")
		c.Kill(1, 2)
		awaitOutput(t, &failoversCmd{apiClient: key.apiClient}, "no quorum")
		for _, key.JSON = range []bool{false, true} {
			var out, stderr strings.Builder
			mustSucceed(t, key.Run(&env{ctx: t.Context(), stdout: &out, stderr: &stderr}))
			wantContains(t, "the warning", stderr.String(), "no quorum")
			if strings.Count(out.String(), "unknown") != 4 {
				t.Errorf("want the partition and its three nodes as unknown, got:\n%s", &out)
			}
		}
	})
}
