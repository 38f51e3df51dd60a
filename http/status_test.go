package http

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func TestStatus_NamesImpairedNodesAndPartitionsBelowMinimum(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 2}})
	wantInResponse(t, f, "/status", `{"status":"degraded"`) // Only tables refuse writes.
	withTables := registerNode(1)
	withTables.Node.Stores = []string{topology.TableStore}
	f.commit(withTables, fsm.ReportImpairment{Node: "node-2", Incarnation: 1, Impairment: topology.ImpairmentDiskFull})
	h := newTestHandler(f)
	for _, tc := range []struct{ path, want string }{
		{"/health/detailed", "node-2 is suspended (disk full)"},
		{"/status", `{"status":"critical"`},
		{"/health/detailed", `"status":"refusing_writes"`},
		{"/status", `{"kind":"too_few_in_sync","severity":"critical","subject":{"partitions":["partition-1"]}`},
		{"/nodes", `"marks":["suspended","disk full"]`},
		{"/settings", `"min_in_sync_replicas":2`},
		{"/metrics", `clusterkit_node_suspended{node="node-2",reason="disk full"} 1`},
		{"/metrics", `clusterkit_partitions_below_min_in_sync 1`},
	} {
		w := get(h, tc.path)
		if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), tc.want) {
			t.Errorf("%s: got %d %.600s, want %s", tc.path, w.Code, w.Body, tc.want)
		}
	}
}

// hangingNode never gets the reports of its tables.
type hangingNode struct{ *fakeNode }

func (hangingNode) Tables(ctx context.Context) (api.TableReport, error) {
	<-ctx.Done()
	return api.TableReport{}, ctx.Err()
}

func TestStatus_RespondsDuringAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		h := New(Config{Names: allowedTestHosts, Node: hangingNode{f}, Started: time.Now()})
		getAfter := func(want time.Duration) (status httpjson.Status) {
			start := time.Now()
			if err := json.Unmarshal(get(h, "/status").Body.Bytes(), &status); err != nil || time.Since(start) != want {
				t.Fatalf("got the error %v after %v, want a status after %v", err, time.Since(start), want)
			}
			return status
		}
		if s := getAfter(statusTimeout); !s.Has(public.ProblemNotReporting) || s.Leader != "node-1" {
			t.Errorf("got %+v, want a status that lacks only the tables", s)
		}

		f.lease, f.noQuorumCause = func() Lease { return Lease{} }, "waiting for node-2"
		s := getAfter(0)
		if len(s.Problems) != 1 || s.Problems[0].Advice != f.noQuorumCause {
			t.Errorf("got %v, want only the lack of a quorum", s.Problems)
		}
		if s.Leader != "" || s.Nodes[0].Leader || s.Nodes[0].Status != "unknown" || s.Partitions["unknown"] != 2 {
			t.Errorf("got %+v, which presents a stale topology as current", s)
		}
	})
}

func TestStatus_SaysWhyANodeHasNoTopology(t *testing.T) {
	t.Parallel()
	f := newUnbootstrappedNode()
	f.noQuorumCause = "waiting for node-2"
	wantInResponse(t, f, "/status", `"not_ready"`, f.noQuorumCause)
}
