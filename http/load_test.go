package http

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/topology"
)

// newNodeWithHotKey returns a leader whose load is limited by one key.
func newNodeWithHotKey(key string) *fakeNode {
	f := newFakeNode()
	f.load = &load.Summary{
		RequestsPerSecond: 100, Imbalance: 1.8, PartitionRates: []float64{10, 90},
		Nodes:             []load.NodeLoad{{ID: "node-2", RequestsPerSecond: 90, ShareRatio: 1.8}},
		BusiestPartitions: []load.PartitionLoad{{ID: "partition-1", Primary: "node-2", RequestsPerSecond: 90}},
		Limit: &load.Limit{
			Cause: load.CauseKey, Node: "node-2", Partition: "partition-1", RequestsPerSecond: 90, ShareRatio: 1.8,
			KeyFraction: 0.75, Key: []byte(key),
		},
	}
	return f
}

func TestLoad_NamesAKeyOnlyToAClientThatMayReadAllData(t *testing.T) {
	t.Parallel()
	policy := rolePolicy(
		access.Role{Name: "table", Grants: []access.Grant{{Table: "carts"}}},
		access.Role{Name: "prefix", Grants: []access.Grant{{Table: access.Any, Prefix: "a/"}}},
	)
	h := New(Config{
		Names: allowedTestHosts, Node: newNodeWithHotKey("a/secret\x1b\xff\u202e\""), Started: time.Now(),
		Access: Access{Policy: policy, Authorize: BearerTokens("operator")},
	})
	const escaped = `a/secret\x1b\xff\u202e\"`
	for token, maySee := range map[string]bool{
		"": false, "wrong": false, "tenant": false, "table": false, "prefix": false, "ops": false,
		"backup": true, "admin": true, "operator": true,
	} {
		var headers []string
		if token != "" {
			headers = []string{"Authorization", "Bearer " + token}
		}
		w := get(h, "/status", headers...)
		var status httpjson.Status
		if err := json.Unmarshal(w.Body.Bytes(), &status); err != nil || !status.Has(topology.ProblemUnevenLoad) {
			t.Fatalf("token %q: got %d %s, want a limit", token, w.Code, w.Body)
		}
		subject := "one key"
		if maySee {
			subject = `the key "` + escaped + `"`
		}
		wantText := "partition-1 alone gives node-2 1.80x its share of the load, and " +
			subject + " has about 75 % of that"
		if got := status.Find(topology.ProblemUnevenLoad)[0].Message; got != wantText || status.Redacted == maySee {
			t.Errorf("token %q: got %q, redacted %t, want %q", token, got, status.Redacted, wantText)
		}
		// "YS9zZWNyZXQ" starts the key in base64, which is the JSON form of bytes.
		body := w.Body.String()
		if strings.Contains(body, "secret") != maySee || strings.Contains(body, "YS9zZWNyZXQ") {
			t.Errorf("token %q: got %s", token, body)
		}
	}
	for _, path := range []string{"/metrics", "/timeline", "/health/detailed", "/partitions/stats"} {
		w := get(h, path, "Authorization", "Bearer operator")
		if strings.Contains(w.Body.String(), "secret") {
			t.Errorf("GET %s has the key", path)
		}
	}
}

func TestLoad_IsAbsentWithoutASummary(t *testing.T) {
	t.Parallel()
	w := get(newTestHandler(newFakeNode()), "/partitions/stats")
	if w.Code != http.StatusOK || strings.Contains(w.Body.String(), `"load"`) {
		t.Errorf("got %d %s, want the statistics without a load", w.Code, w.Body)
	}
}

func TestMetrics_HaveTheLoadOnlyOnTheLeader(t *testing.T) {
	t.Parallel()
	for _, isLeader := range []bool{true, false} {
		f := newNodeWithHotKey("key")
		node := Node(f)
		if !isLeader {
			node = followerNode{f}
		}
		body := get(New(Config{Names: allowedTestHosts, Node: node, Started: time.Now()}), "/metrics").Body.String()
		for _, line := range []string{
			`clusterkit_load_node_requests_per_second{node="node-2"} 90`,
			`clusterkit_load_node_share_ratio{node="node-2"} 1.8`,
			`clusterkit_load_hot_partition_requests_per_second{partition="partition-1"} 90`,
		} {
			if strings.Contains(body, line) != isLeader {
				t.Errorf("isLeader is %t, but the metrics disagree about %s", isLeader, line)
			}
		}
	}
}

type followerNode struct{ *fakeNode }

func (followerNode) Consensus() fsm.RaftStatus { return fsm.RaftStatus{State: "follower"} }
