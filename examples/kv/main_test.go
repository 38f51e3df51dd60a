package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

func TestDistributedKV_IsAStateMachine(t *testing.T) {
	t.Parallel()
	machinetest.Check(t, openKV, []statemachine.Command[Change]{
		{Key: "color", Value: Change{Value: []byte("blue")}},
		{Key: "binary \xff", Value: Change{Value: []byte{0, 0xff}}},
		{Key: "color", Value: Change{Value: []byte("red")}},
		{Key: "empty", Value: Change{}},
		{Key: "color", Value: Change{Delete: true}},
		{Key: "color", Value: Change{Delete: true}},
	}, machinetest.WithHistory("testdata/history"))
}

func put(t *testing.T, handler http.Handler, key, value string, status int) {
	t.Helper()
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), "PUT", "/"+key, strings.NewReader(value)))
	if response.Code != status {
		t.Fatalf("PUT /%.20s: got %d %s, want %d", key, response.Code, response.Body, status)
	}
}

// No value is lost, and no deleted key returns, although a node misses the deletions.
func TestKV_SurvivesAJoinAKillAndARestart(t *testing.T) {
	t.Parallel()
	const keys = 32
	cluster := clustertest.NewCluster(t, 3, newHandler)
	for i := range keys {
		put(t, cluster.App(i%3), fmt.Sprintf("{tag-%d}key", i), fmt.Sprint("value-", i), 200)
	}
	put(t, cluster.App(0), "large", strings.Repeat("x", maxValueBytes+1), 400)
	put(t, cluster.App(0), strings.Repeat("k", 5000), "long key", 400)
	nodetest.Expect(t, cluster.App(0), "DELETE /missing", 404)
	if err := cluster.Start(3); err != nil {
		t.Fatal(err)
	}
	cluster.WaitHealthy()
	cluster.Kill(1)
	for i := 0; i < keys; i += 2 {
		nodetest.Expect(t, cluster.App(0), fmt.Sprintf("DELETE /{tag-%d}key", i), 200)
	}
	cluster.Restart(0, 1, 2, 3)
	cluster.WaitHealthy()

	for i := range keys {
		node, request := cluster.App(i%4), fmt.Sprintf("GET /{tag-%d}key", i)
		if i%2 == 0 {
			nodetest.Expect(t, node, request, 404)
		} else if got, want := nodetest.Expect(t, node, request, 200), fmt.Sprint("value-", i); got != want {
			t.Errorf("%s = %q, want %q", request, got, want)
		}
	}
}
