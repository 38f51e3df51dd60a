package node

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// FuzzHTTP sends arbitrary loopback requests to a running node. Each response must be a success or a
// JSON error, the topology must stay valid, and the node must keep running. All inputs share one node,
// so an input sees the changes of earlier ones.
func FuzzHTTP(f *testing.F) {
	for _, s := range []string{
		"GET /cluster", "GET /cluster?version=1&wait=5ms", "GET /nodes?offset=1&limit=1", "GET /nodes/node-1",
		"GET /nodes/node-1/drain", "GET /nodes/node-1/safe-to-stop",
		"GET /partitions", "GET /partitions/stats", "GET /partitions/key?key=k", "GET /rebalance", "GET /data",
		"GET /data?key=k", "GET /consensus/leader", "GET /consensus/stats",
		"GET /status",
		"GET /health", "GET /health/detailed", "GET /ready", "GET /events?from=2", "GET /metrics", "GET /openapi.yaml",
		"GET /ui", "GET /",
		"POST /nodes/node-1/cordon", "POST /nodes/node-1/uncordon", "POST /nodes/node-1/drain",
		"POST /nodes/node-1/leave", "POST /nodes/node-1/remove {\"force\":true}",
		"POST /nodes/node-1/restart-intent {\"ttl\":\"2m\"}", "POST /nodes/node-1/weight {\"weight\":3}",
		"POST /partitions/partition-0/move {\"to\":\"node-1\"}",
		"POST /partitions/partition-99/move {\"to\":\"node-2\"}",
		"POST /partitions/partition-0/reset {\"node\":\"node-1\"}", "POST /rebalance",
		"POST /rebalance/pause {\"ttl\":\"1s\",\"reason\":\"a test\"}", "POST /rebalance/resume",
		"POST /rebalance/plan {\"add\":[{\"id\":\"n\",\"weight\":2}],\"remove\":[\"node-1\"]}",
		"POST /data?key=k value", "POST /data/delete?key=k", "POST /data/delete?key=%ff",
	} {
		method, rest, _ := strings.Cut(s, " ")
		target, body, _ := strings.Cut(rest, " ")
		path, query, _ := strings.Cut(target, "?")
		f.Add(method, path, query, body)
	}
	node, err := newNode(config.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: fuzz.Dir(f), Profile: config.ProfileLocal,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		f.Fatal(err)
	}
	if err := node.Start(); err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = node.Stop() })
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if err := node.Ownership.WaitVersion(ctx, 1); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, method, path, query, body string) {
		timeout := 20 * time.Millisecond // streams and long polls run until the deadline
		if method == http.MethodPost {
			timeout = 5 * time.Second
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, method, "http://127.0.0.1", strings.NewReader(body))
		if err != nil {
			return
		}
		r.URL.Path, r.URL.RawQuery, r.RequestURI, r.RemoteAddr = path, query, path, "127.0.0.1:9"
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Authorization", "Bearer "+node.ports.HTTPAccess().OwnerToken())
		w := httptest.NewRecorder()
		node.Handler().ServeHTTP(w, r)
		var errorBody struct {
			Error *struct{ Code, Message string } `json:"error"`
			Ready *bool                           `json:"ready"`
		}
		switch {
		case w.Code < 200 || w.Code == http.StatusInternalServerError:
			t.Errorf("%s %q?%q %q: %d %s", method, path, query, body, w.Code, w.Body)
		case w.Code >= 400:
			if err := json.Unmarshal(w.Body.Bytes(), &errorBody); err != nil ||
				(errorBody.Ready == nil &&
					(errorBody.Error == nil || errorBody.Error.Code == "" || errorBody.Error.Message == "")) {
				t.Errorf("%s %q?%q %q: %d without an error: %s", method, path, query, body, w.Code, w.Body)
			}
		}
		if err := fsm.Check(node.Topology()); err != nil {
			t.Fatal(err)
		}
		if err := node.Err(); err != nil {
			t.Fatalf("the node has stopped: %v", err)
		}
	})
}
