package http

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func TestStatus_NamesImpairedNodesAndPartitionsBelowMinimum(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 2}})
	wantInResponse(t, f, "/status", `{"status":"degraded"`) // Only tables refuse writes.
	withTables := registerNode(1)
	withTables.Node.HasTables = true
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

// Full nodes get no new replicas, but they still lead their partitions, and serve reads and deletes.
func TestStatus_CountsTheRolesOfFullNodes(t *testing.T) {
	t.Parallel()
	f := newPlacedCluster(3, 6)
	for _, id := range []string{"node-1", "node-2", "node-3"} {
		f.commit(fsm.ReportImpairment{Node: id, Incarnation: 1, Impairment: topology.ImpairmentDiskFull})
	}
	wantInResponse(t, f, "/status", `"primaries":{"min":2,"max":2,`)
	wantInResponse(t, f, "/status", `"replicas":{"min":6,"max":6,`)
	wantInResponse(t, f, "/health/detailed", `"status":"refusing_writes"`)
}

func TestNodeMarks_NameTheMemoryOfAFullVolatileNode(t *testing.T) {
	t.Parallel()
	n := &topology.Node{Storage: topology.StorageVolatile, Impairment: topology.ImpairmentDiskFull}
	n.Suspension = topology.SuspensionFor(n.Impairment)
	if got := strings.Join(nodeMarks(n, httpjson.ReplicaCounts{}), ", "); got != "suspended, memory full" {
		t.Errorf("got the marks %q, want those of a full memory", got)
	}
}

func TestStatus_HasAProblemForEachNodeAndOneLine(t *testing.T) {
	t.Parallel()
	f := newPlacedCluster(3, 4)
	for _, id := range []string{"node-1", "node-2", "node-3"} {
		f.commit(fsm.ReportProblems{Node: id, Incarnation: 1, Problems: []topology.ServiceProblem{
			{Kind: topology.ProblemJobFailing, Node: id, Workload: roomsJob, Failures: 9},
		}})
	}
	status := getStatus(t, f)
	if lines := status.ProblemLines; len(status.Problems) != 3 || len(lines) != 1 ||
		!strings.HasSuffix(lines[0].Message, "on node-1, in partition-0; likewise for node-2, node-3") {
		t.Errorf("got the problems %v and the lines %v, want three and one", status.Problems, lines)
	}
}

func TestStatus_CountsNoLearnersOnANodeThatIsDown(t *testing.T) {
	t.Parallel()
	f := newPlacedCluster(3, 16)
	f.failNode("node-3", topology.DownCrash, crashTiming)
	if got := getStatus(t, f).Nodes[2]; got.ID != "node-3" || got.ReplicaCounts != (httpjson.ReplicaCounts{}) {
		t.Errorf("%s has %+v, want node-3 with no replicas", got.ID, got.ReplicaCounts)
	}
}

func getStatus(t *testing.T, f *fakeNode) (status httpjson.Status) {
	t.Helper()
	if err := json.Unmarshal(get(newTestHandler(f), "/status").Body.Bytes(), &status); err != nil {
		t.Fatal(err)
	}
	return status
}

// hang is an Extension.Status that never gets the reports of the tables.
func hang(ctx context.Context, _ *httpjson.TableStatus) []public.Problem {
	<-ctx.Done()
	return []public.Problem{{Kind: public.ProblemNotReporting, Severity: public.SeverityWarning}}
}

func TestStatus_RespondsDuringAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		h := newTestHandler(f)
		h.Extend(Extension{Status: hang})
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
	for _, path := range []string{"/status", "/cluster", "/partitions"} {
		wantInResponse(t, f, path, `"not_ready"`, f.noQuorumCause)
	}
}

func TestStatus_ListsAgreeThatStatesAreUnknownWithoutAQuorum(t *testing.T) {
	t.Parallel()
	f := newPlacedCluster(3, 4)
	f.commit(fsm.ReportImpairment{Node: "node-2", Incarnation: 1, Impairment: topology.ImpairmentDiskFull})
	h := newTestHandler(f) // All rounds share its cache, and the version of the topology.
	for _, hasQuorum := range []bool{true, false, true} {
		f.lease = func() Lease { return Lease{Valid: hasQuorum} }
		for path, claims := range map[string][]string{
			"/status":          {`"active"`, `"leader":true`, `"suspended"`, `"max":4`},
			"/nodes":           {`"active"`, `"leader":true`, `"suspended"`},
			"/nodes/node-2":    {`"active"`},
			"/partitions":      {`"healthy"`},
			"/health/detailed": {`"leader_id":"node-1"`},
		} {
			body := get(h, path).Body.String()
			for _, claim := range claims {
				if strings.Contains(body, claim) != hasQuorum || strings.Contains(body, `"unknown"`) == hasQuorum {
					t.Errorf("%s with quorum %t: want %s only with one, got %.200s", path, hasQuorum, claim, body)
				}
			}
		}
	}
}

var (
	roomsRoute    = topology.Workload{Kind: topology.WorkloadRoute, Name: "rooms"}
	roomsJob      = topology.Workload{Kind: topology.WorkloadJob, Name: "rooms"}
	mailSingleton = topology.Workload{Kind: topology.WorkloadSingleton, Name: "mail"}
)

// workingNode has a route, a job and busy hooks.
type workingNode struct{ *fakeNode }

// newWorkingNode returns node-1 of three. The other two also declare a singleton.
func newWorkingNode() workingNode {
	f := newPlacedCluster(3, 16)
	for _, n := range f.topo.Nodes {
		n.Workloads = []topology.Workload{roomsRoute, roomsJob}
		if n.ID != f.ID() {
			n.Workloads = append(n.Workloads, mailSingleton)
		}
	}
	f.topo.Singletons = []topology.Singleton{{Name: mailSingleton.Name, Home: 1}}
	return workingNode{f}
}

func (workingNode) WorkloadStats() []WorkloadStats {
	return []WorkloadStats{
		{Workload: roomsRoute, Requests: map[string]uint64{"local": 90, "invalid": 5, "unavailable": 3, "unknown": 2}},
		{Workload: roomsJob, Running: 6, Failures: 7},
	}
}

func (workingNode) Hooks() fsm.HookStats {
	return fsm.HookStats{Calls: 40, Failures: 4, Running: 1, Waiting: 1, Unfinished: []fsm.UnfinishedHook{
		{Partition: "partition-3", Role: "primary", Attempts: 4, Failed: true, Seconds: 12},
		{Partition: "partition-5", Role: "learner", Attempts: 1, Running: true, Seconds: 2},
	}}
}

func TestStatus_ListsTheWorkOfTheClusterWithLocalCounters(t *testing.T) {
	t.Parallel()
	n := newWorkingNode()
	n.commit(crashNode2)
	h := New(Config{Names: allowedTestHosts, Node: n, Started: time.Now()})
	want := func(parts ...string) {
		t.Helper()
		for _, part := range parts {
			if body := get(h, "/status").Body.String(); !strings.Contains(body, part) {
				t.Errorf("got %s, want %s", body, part)
			}
		}
	}
	want(`[{"kind":"job","name":"rooms","nodes":2,"local":{"running":6,"failures":7}},{"kind":"route"`,
		`{"kind":"singleton","name":"mail","nodes":1}]`, `"unavailable":3`, `"unfinished":[{"partition":"partition-3"`)
	n.lease = func() Lease { return Lease{} }
	want(`{"kind":"job","name":"rooms","local":{"running":6,"failures":7}}`)
}

// failCopy adds node-4, whose copy of partition-0 fails with the given error.
func (f *fakeNode) failCopy(errorText string) {
	f.commit(registerNode(4))
	p := f.topo.Partitions[0]
	p.Replicas = append(p.Replicas, topology.Replica{Node: "node-4", State: topology.ReplicaOut, Problem: errorText})
}

func TestReads_ShowApplicationErrorsOnlyToOperators(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newPlacedCluster(3, 4)
		f.Operator = &recordingOperator{}
		f.commit(fsm.ReportProblems{Node: "node-1", Incarnation: 1, Problems: []topology.ServiceProblem{
			{Kind: topology.ProblemJobFailing, Node: "node-1", Workload: roomsJob, Error: "canary"},
			{Kind: topology.ProblemHookFailing, Node: "node-1", Workload: topology.HookFor("primary"), Error: "canary"},
			{Kind: topology.ProblemMachineStopped, Node: "node-1", Machine: "ledger", Error: "canary"},
		}})
		f.commit(fsm.ReportProblems{Node: "node-2", Incarnation: 1, Problems: []topology.ServiceProblem{
			{Kind: topology.ProblemJobFailing, Node: "node-2", Workload: roomsJob, Error: "canary"}, // shares a line
		}})
		f.failCopy("canary")
		f.topo.Node("node-1").Suspension = topology.Suspension{
			Phase: topology.PhaseFailing, Reason: topology.SuspendedJob, Job: roomsJob.Name, Error: "canary",
		}
		h := New(Config{Names: allowedTestHosts, Node: f, Started: time.Now(), Access: Access{Policy: rolePolicy()}})
		defer h.Close()
		paths, _ := listEndpoints(h)
		for _, key := range "abcdefgh" {
			paths = append(paths, "/partitions/key?key="+string(key))
		}
		for _, token := range []string{"ops", "", "wrong", "writer"} { // The operator fills the caches.
			var got, want []string
			for _, path := range paths {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // It ends the stream of /events.
				r, w := httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil), httptest.NewRecorder()
				if token != "" {
					r.Header.Set("Authorization", "Bearer "+token)
				}
				h.ServeHTTP(w, r)
				cancel()
				if w.Code == http.StatusTooManyRequests || w.Code == http.StatusInternalServerError {
					t.Errorf("token %q, %s: got %d %s", token, path, w.Code, w.Body)
				}
				if strings.Contains(w.Body.String(), "canary") {
					got = append(got, path)
				}
			}
			if token == "ops" {
				want = []string{"/rebalance", "/status", "/health/detailed"}
			}
			if !slices.Equal(got, want) {
				t.Errorf("the token %q reads errors in %v, want %v", token, got, want)
			}
		}
	})
}
