package main

import (
	"log/slog"
	"net/http/httptest"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// start starts a node on a folder.
func start(t *testing.T, id, dir, join string) (*clusterkit.ClusterKit, *replica.Table[string]) {
	t.Helper()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: id, DataDir: dir, HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		JoinAddr: join,
		Logger:   slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	values := replica.New[string](ck, "values", replica.Options{})
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	return ck, values
}

func ask(t *testing.T, values *replica.Table[string], method, path string) string {
	t.Helper()
	w := httptest.NewRecorder()
	routes(values).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, nil))
	return w.Body.String()
}

// TestStore: a value is there after a restart, and on a node that joins later.
func TestStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, values := start(t, "node-1", dir, "")
	if got := ask(t, values, "POST", "/set/user:123/Ann"); got != "" {
		t.Fatal(got)
	}
	if err := first.Stop(); err != nil {
		t.Fatal(err)
	}
	first, values = start(t, "node-1", dir, "")
	_, others := start(t, "node-2", t.TempDir(), first.Snapshot().Node("node-1").IP)
	for _, v := range []*replica.Table[string]{values, others} {
		if got := ask(t, v, "GET", "/get/user:123"); got != "Ann" {
			t.Errorf("got %q, want Ann", got)
		}
	}
}
