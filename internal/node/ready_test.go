package node

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// TestReady_NewNodeWaitsForReplicas checks that a new node is not ready until every partition has
// enough live replicas. A node that restarts with its data does not wait for that.
func TestReady_NewNodeWaitsForReplicas(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{
		Config: topology.Config{PartitionCount: 1, ReplicationFactor: 2},
		Nodes: []*topology.Node{
			{ID: "back", State: topology.NodeActive}, {ID: "lost", State: topology.NodeDown},
			{ID: "new", State: topology.NodeActive},
		},
		Partitions: []*topology.Partition{{ID: "partition-0", Primary: "back", Replicas: []topology.Replica{
			{Node: "back", State: topology.ReplicaInSync}, {Node: "lost", State: topology.ReplicaInSync},
		}}},
	}
	if reason := pendingReplicaWork(topo, "back", false); reason != "" {
		t.Errorf("a restarted node with its data is not ready: %s", reason)
	}
	if pendingReplicaWork(topo, "new", true) == "" {
		t.Error("a new node is ready while a partition has a single live copy")
	}
	topo.Node("new").Newcomer = true
	if pendingReplicaWork(topo, "new", false) == "" {
		t.Error("a restart has ended the wait of a new node")
	}
	topo.Node("new").Newcomer = false
	topo.Partitions[0].Replicas = append(topo.Partitions[0].Replicas,
		topology.Replica{Node: "new", State: topology.ReplicaLearner})
	const progress = "1 of 1 partitions need a copy before another node may stop: partition-0 is still copying to new"
	if got := pendingReplicaWork(topo, "new", false); got != progress {
		t.Errorf("a node that copies says %q, want %q", got, progress)
	}
	topo.Partitions[0].Replicas[2].State = topology.ReplicaInSync
	if reason := pendingReplicaWork(topo, "new", true); reason != "" {
		t.Errorf("the new node is not ready despite two live replicas: %s", reason)
	}
}

// TestReady_UnaffectedByWeightOverride checks that a node stays ready, and does not register again,
// when an operator sets a weight that differs from its options.
func TestReady_UnaffectedByWeightOverride(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		n := sim.cluster(t, 3)[1]
		if err := n.Operator.Operate(t.Context(), fsm.SetWeight{Node: n.ID(), Weight: 2}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // lets the rebalance finish
		before := n.Consensus().LastLogIndex
		time.Sleep(10 * time.Second)
		if grown := n.Consensus().LastLogIndex - before; grown != 0 {
			t.Errorf("the Raft log of an idle cluster grew by %d entries", grown)
		}
		for _, check := range n.Readiness.Ready() {
			if !check.OK {
				t.Errorf("not ready: %+v", check)
			}
		}
	})
}

// TestReady_NewNodeWaitsForFaultTolerantQuorum checks that a new node is not ready until the quorum
// can survive another failure. Otherwise replacing the next machine could lose the quorum permanently.
func TestReady_NewNodeWaitsForFaultTolerantQuorum(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{Nodes: []*topology.Node{{ID: "lost", UUID: "lost", State: topology.NodeDown}}}
	for _, id := range []string{"new", "x", "y", "z"} {
		topo.Nodes = append(topo.Nodes, &topology.Node{ID: id, UUID: id, State: topology.NodeActive})
	}
	for _, tc := range []struct {
		voters []string
		waits  bool
	}{
		{[]string{"x", "y"}, true},
		{[]string{"x", "y", "wiped"}, true},
		{[]string{"x", "y", "lost"}, true},
		{[]string{"x", "y", "new"}, false},
		{[]string{"x", "y", "z"}, false},
	} {
		if got := mustWaitForVote(topo, "new", tc.voters); got != tc.waits {
			t.Errorf("voters %v: waits = %v, want %v", tc.voters, got, tc.waits)
		}
	}
	topo.Node("z").RestartTTL = time.Minute
	if !mustWaitForVote(topo, "new", []string{"x", "y", "z"}) {
		t.Error("the node counts on a voter that is stopping")
	}
	topo.Settings.MaxVoters = 1
	if mustWaitForVote(topo, "new", []string{"x"}) {
		t.Error("the node waits to become a voter although MaxVoters is 1")
	}
}

// waitReadyFor calls WaitReady with a timeout.
func waitReadyFor(t *testing.T, n *Node, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return n.Readiness.WaitReady(ctx)
}

// readyStatus returns the status code of GET /ready.
func readyStatus(t *testing.T, n *Node) int {
	w := httptest.NewRecorder()
	n.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/ready", nil))
	return w.Code
}

func TestWaitReady_BlocksUntilQuorumReturns(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		nodes := sim.cluster(t, 3)
		// A graceful stop would transfer the votes, so simulate a crash of every node.
		for _, n := range nodes {
			n.terminate(ErrStopped)
		}
		for _, n := range nodes {
			<-n.Done()
		}

		first := start(t, restartOptions(nodes[0]))
		err := waitReadyFor(t, first, 10*time.Second)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "leader (") {
			t.Fatalf("WaitReady without a quorum = %v, want a deadline error that names the leader check", err)
		}
		if status := readyStatus(t, first); status != http.StatusServiceUnavailable {
			t.Errorf("GET /ready without a quorum = %d, want 503", status)
		}

		result := make(chan error, 1)
		go func() { result <- waitReadyFor(t, first, time.Minute) }()
		start(t, restartOptions(nodes[1]))
		start(t, restartOptions(nodes[2]))
		if err := <-result; err != nil {
			t.Fatalf("WaitReady with a quorum = %v", err)
		}
		if status := readyStatus(t, first); status != http.StatusOK {
			t.Errorf("GET /ready after WaitReady = %d, want 200", status)
		}
	})
}

func TestWaitReady_ReturnsWhyNodeStopped(t *testing.T) {
	errDisk := errors.New("disk failure")
	for _, tc := range []struct {
		name string
		stop func(*Node)
		want error
	}{
		{"Stop", func(n *Node) { _ = n.Stop() }, ErrStopped},
		{"fatal error", func(n *Node) { n.terminate(errDisk) }, errDisk},
	} {
		t.Run(tc.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				n := sim.start(t, config.Options{NodeID: "node-2", JoinAddr: "10.0.0.99:8080"}) // unreachable
				result := make(chan error, 1)
				go func() { result <- waitReadyFor(t, n, time.Minute) }()
				synctest.Wait()
				tc.stop(n)
				if err := <-result; !errors.Is(err, tc.want) {
					t.Errorf("pending WaitReady = %v, want %v", err, tc.want)
				}
				if err := waitReadyFor(t, n, time.Minute); !errors.Is(err, tc.want) {
					t.Errorf("later WaitReady = %v, want %v", err, tc.want)
				}
			})
		})
	}
}

func TestWaitReady_ReadinessOverridesCanceledContext(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		n := create(t, sim.place(config.Options{NodeID: "node-1"}))
		if err := n.Readiness.WaitReady(canceled); !errors.Is(err, context.Canceled) {
			t.Errorf("WaitReady before Start = %v, want context.Canceled", err)
		}
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		if err := waitReadyFor(t, n, time.Minute); err != nil {
			t.Fatal(err)
		}
		if err := n.Readiness.WaitReady(canceled); err != nil {
			t.Errorf("WaitReady on a ready node = %v, want nil", err)
		}
	})
}

func TestDescribeFailures_ListsOnlyFailingChecks(t *testing.T) {
	t.Parallel()
	got := describeFailures([]ckhttp.Check{
		{Name: "a", OK: true, Detail: "fine"}, {Name: "b", Detail: "one\ntwo"}, {Name: "c"},
	})
	if want := "b (one; two), c"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
