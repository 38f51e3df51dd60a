package systemtest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// One failed call is enough for the report, which then lasts as long as the fault without any further call.
func TestHealth_NamesAnActiveNodeThatCannotBeDialed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, declareRoute) // Node 0 is the leader.
		wantHealth := func(when string, status clusterkit.HealthStatus, disconnected ...string) {
			t.Helper()
			names := func(p clusterkit.Problem, peer string) bool {
				return strings.HasPrefix(p.Message, "node-1 cannot connect to "+peer)
			}
			h := c.Node(1).Health()
			if h.Status != status || !slices.EqualFunc(h.Find(topology.ProblemDisconnected), disconnected, names) {
				t.Errorf("%s: got %+v, want %s with the disconnected nodes %v", when, h, status, disconnected)
			}
		}
		dialBriefly := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if _, err := c.Node(1).Streams().Dial(ctx, nodeID(2), "unknown"); err == nil {
				t.Fatal("the node has accepted a protocol without a listener")
			}
		}
		dialBriefly()
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := c.Node(1).Streams().Dial(canceled, nodeID(2), "unknown"); err == nil {
			t.Fatal("a canceled dial has succeeded")
		}
		for range 30 {
			time.Sleep(100 * time.Millisecond)
			wantHealth("after a rejected and a canceled dial", clusterkit.Healthy)
		}

		c.Cut(1, 2)
		dialBriefly()
		time.Sleep(time.Minute)
		wantHealth("during the cut", clusterkit.Critical, nodeID(2))
		response := httptest.NewRecorder()
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/health/detailed", nil)
		c.Node(1).Handler().ServeHTTP(response, request)
		body := response.Body.String()
		if !strings.Contains(body, "node-1 cannot connect to node-2") {
			t.Errorf("GET /health/detailed does not name node-2: %s", body)
		}

		c.Heal()
		time.Sleep(3 * time.Second)
		wantHealth("after the cut", clusterkit.Healthy)

		c.Kill(2)
		dialBriefly()
		time.Sleep(3 * time.Second)
		wantHealth("after the node has failed", clusterkit.Degraded)
	})
}

// Three peers find node-4 disconnected for 1.5 s, which is too short for a suspension. Each round has another phase
// relative to their regular reports.
func TestSuspension_EvidenceEndsWhenTheConnectionWorks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 5, declareRoute, withoutStorage) // Node 0 is the leader.
		for round := range 4 {
			time.Sleep(15250 * time.Millisecond) // The heartbeats of the last round end.
			expired, cancel := context.WithTimeout(t.Context(), 0)
			for _, peer := range []int{1, 2, 3} {
				c.Cut(peer, 4)
				_, _ = c.Node(peer).Streams().Dial(expired, nodeID(4), "unknown") // It starts the heartbeat.
			}
			cancel()
			time.Sleep(2450 * time.Millisecond)
			if !c.Node(0).Health().Has(topology.ProblemDisconnected) {
				t.Fatalf("round %d: no node has reported the fault", round)
			}
			c.Heal()
			time.Sleep(200 * time.Millisecond) // The heartbeats connect after 50 ms.
			if reports := c.Node(0).Health().Find(topology.ProblemDisconnected); len(reports) > 0 {
				t.Errorf("round %d: the connections work, but the leader has %+v", round, reports)
			}
			time.Sleep(2 * time.Second)
			if h := c.Node(0).Health(); h.Has(topology.ProblemSuspended) {
				t.Fatalf("round %d: got %+v, want no suspension", round, h)
			}
		}
	})
}

// After a power failure, the new leader waits for the old leases. Until then, the topology lists the old processes.
func TestHealth_IsNotHealthyWhileTheTopologyListsAFormerProcess(t *testing.T) {
	for name, restarted := range map[string][]int{"most nodes restart": {0}, "all nodes restart": {0, 1}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 3, declareRoute, withoutStorage, func(i int, o *clusterkit.Options) {
					o.ForwardOnly, o.NonVoter = i == 2, i > 0
					o.Config.ReplicationFactor = 2
				})
				time.Sleep(61 * time.Second)
				must(t, c.Stop(2)) // It has no lease to wait for, so it is the first to register again.
				before := c.Node(0).Snapshot()
				c.Kill(0, 1)
				c.Restart(2)
				witness := c.Node(2)
				var checks sync.WaitGroup
				defer checks.Wait()
				checks.Go(func() { wantNotHealthyWithFormerProcesses(t, witness, before) })
				c.Restart(restarted...)
			})
		})
	}
}

// Most nodes return so quickly that the survivor never reports the loss of quorum.
func TestHealth_OfASurvivorIsNotHealthyWhileTheTopologyListsAFormerProcess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, declareRoute, withoutStorage)
		time.Sleep(61 * time.Second)
		survivor := c.Node(2)
		before := survivor.Snapshot()
		c.Kill(0, 1)
		var checks sync.WaitGroup
		defer checks.Wait()
		checks.Go(func() { wantNotHealthyWithFormerProcesses(t, survivor, before) })
		c.Restart(0, 1)
	})
}

// wantNotHealthyWithFormerProcesses watches a node for five seconds. The processes of its peers in before have ended.
func wantNotHealthyWithFormerProcesses(t *testing.T, witness *clusterkit.ClusterKit, before *clusterkit.Topology) {
	for range 100 {
		time.Sleep(50 * time.Millisecond)
		if witness.Health().Status != clusterkit.Healthy {
			continue
		}
		for _, n := range witness.Snapshot().Nodes {
			isPeer := n.ID != witness.GetMyNodeID()
			if isPeer && n.State == topology.NodeActive && n.Incarnation == before.Node(n.ID).Incarnation {
				t.Errorf("the cluster is healthy, although it counts on a process of %s that has ended", n.ID)
				return
			}
		}
	}
}
