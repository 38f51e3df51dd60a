package http

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestMetrics_AreWellFormed(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	get(h, "/cluster")
	do(h, "BREW", "/cluster", "")
	get(h, "/nothing")
	do(h, "GET", "/cluster", strings.Repeat("x", 5000))
	get(h, "/partitions/key?key=panic")
	body := get(h, "/metrics").Body.String()
	for _, want := range []string{
		`clusterkit_members{state="active"} 2`,
		`clusterkit_members{state="down"} 0`,
		`clusterkit_partitions{state="degraded"} 1`,
		`clusterkit_partitions_unassigned 0`,
		`clusterkit_node_partitions{role="primary"} 1`,
		`clusterkit_node_partitions{role="learner"} 1`,
		`clusterkit_topology_version 4`,
		`clusterkit_hook_failures_total 1`,
		`clusterkit_raft_is_leader 1`,
		`clusterkit_raft_state{state="leader"} 1`,
		`clusterkit_raft_peers{suffrage="nonvoter"} 2`,
		`clusterkit_ready{check="member"} 1`,
		`clusterkit_watch_subscribers 0`,
		`clusterkit_log_records_dropped_total 0`,
		`clusterkit_imbalance_ratio{of="primaries"} 1`,
		`clusterkit_http_requests_total{code="200",method="GET",route="/cluster"} 1`,
		`clusterkit_http_requests_total{code="405",method="other",route="/cluster"} 1`,
		`clusterkit_http_requests_total{code="404",method="GET",route="(unknown)"} 1`,
		`clusterkit_http_requests_total{code="413",method="GET",route="(refused)"} 1`,
		`clusterkit_http_requests_total{code="500",method="GET",route="/partitions/key"} 1`,
	} {
		if !strings.Contains(body, want+"\n") {
			t.Errorf("missing %s in\n%s", want, body)
		}
	}
	problems, err := testutil.GatherAndLint(h.metrics.registry)
	if err != nil || len(problems) > 0 {
		t.Errorf("lint: got problems %v, error %v", problems, err)
	}
	for line := range strings.Lines(body) {
		if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "clusterkit_") {
			t.Errorf("metric without the clusterkit_ prefix: %s", line)
		}
	}
}

// TestMetrics_WithoutTopology checks that a scrape succeeds before the node has joined a cluster.
func TestMetrics_WithoutTopology(t *testing.T) {
	t.Parallel()
	f := newUnbootstrappedNode()
	f.ready = []Check{{Name: "member"}, {Name: "member"}}
	w := get(newTestHandler(f), "/metrics")
	if w.Code != 200 || !strings.Contains(w.Body.String(), "clusterkit_topology_version 0") {
		t.Errorf("got %d %s, want 200 with topology version 0", w.Code, w.Body)
	}
}

// TestMetrics_CoverMonitoringRules checks that every metric used in deploy/monitoring exists. An alert
// on a missing metric would never fire.
func TestMetrics_CoverMonitoringRules(t *testing.T) {
	t.Parallel()
	f := newNodeWithHotKey("key")
	f.certs = map[string]time.Duration{"node.pem": time.Hour}
	f.commit(fsm.ReportImpairment{Node: "node-2", Incarnation: 1, Impairment: topology.ImpairmentDiskFull})
	h := newTestHandler(f)
	get(h, "/cluster")
	Listener(nil, slog.New(slog.DiscardHandler)) // registers the connection counters
	exported := get(h, "/metrics").Body.String()
	name := regexp.MustCompile(`[a-z:]*clusterkit_[a-z_]+`)     // names with a colon are recording rules
	files, err := filepath.Glob("../deploy/monitoring/*.[yj]*") // YAML and JSON files
	if err != nil || len(files) < 4 {
		t.Fatalf("got files %v, error %v; want at least 4 files", files, err)
	}
	elsewhere := regexp.MustCompile(`^clusterkit_(table|replica|machine|store|route|state)_`)
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, metric := range name.FindAllString(string(b), -1) {
			if elsewhere.MatchString(metric) {
				continue // Packages replica, statemachine, store and workload export these, and have the same test.
			}
			if !strings.Contains(metric, ":") && !strings.Contains(exported, "\n"+metric) {
				t.Errorf("%s uses %s, which /metrics does not export", file, metric)
			}
		}
	}
}

// TestStatus_UnknownWithoutQuorum checks that a node does not report stale states as current when it
// cannot reach a quorum. The node detects that condition by the loss of its lease.
func TestStatus_UnknownWithoutQuorum(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.lease = func() Lease { return Lease{} }
	h := newTestHandler(f)
	for path, wants := range map[string][]string{
		"/metrics": {
			`clusterkit_members{state="active"} 0`, `clusterkit_members{state="unknown"} 2`,
			`clusterkit_partitions{state="unknown"} 2`,
		},
		"/health/detailed": {
			`"nodes":{"active":0,"down":0,"known":2,"unknown":2}`, `"partitions":{"unknown":2}`,
			`"status":"no_quorum"`,
		},
	} {
		for _, want := range wants {
			if body := get(h, path).Body.String(); !strings.Contains(body, want) {
				t.Errorf("%s: missing %s in\n%s", path, want, body)
			}
		}
	}
}

// A restarted node replays its log. If its counters rose during that, an old loss would page someone again.
func TestMetrics_OmitHistoryWithoutQuorum(t *testing.T) {
	t.Parallel()
	for _, hasQuorum := range []bool{true, false} {
		f := newFakeNode()
		f.lease = func() Lease { return Lease{Valid: hasQuorum} }
		body := get(newTestHandler(f), "/metrics").Body.String()
		for _, name := range []string{"clusterkit_data_losses_total", "clusterkit_damage_found_total"} {
			if got := strings.Contains(body, name); got != hasQuorum {
				t.Errorf("with quorum %t, %s is exported: %t", hasQuorum, name, got)
			}
		}
	}
}

// A lease that keeps growing is a warning, which leaves the status as it is.
func TestStatus_WarnsOfAGrowingLease(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.lease = func() Lease { return Lease{Valid: true, Duration: 0.1, MinDuration: 0.05, Warning: "it grows"} }
	leader := f.Topology().Nodes[0]
	f.commit(fsm.ReportProblems{Node: leader.ID, Incarnation: leader.Incarnation, Problems: []topology.ServiceProblem{
		{Kind: topology.ProblemLeaseGrowing, Node: leader.ID, Error: "it grows"},
	}})
	h := newTestHandler(f)
	for path, wants := range map[string][]string{
		"/metrics": {
			"clusterkit_lease_keeps_growing 1", "clusterkit_lease_duration_seconds 0.1",
			"clusterkit_lease_min_duration_seconds 0.05",
		},
		"/health/detailed": {`"message":"it grows"`, `"status":"ok"`},
		"/status":          {`"message":"it grows"`},
	} {
		for _, want := range wants {
			if body := get(h, path).Body.String(); !strings.Contains(body, want) {
				t.Errorf("%s: missing %s in\n%s", path, want, body)
			}
		}
	}
}
