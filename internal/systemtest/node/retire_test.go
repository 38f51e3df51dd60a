package node_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// dialRecorder records the addresses that the nodes of a test dial.
type dialRecorder struct {
	mu    sync.Mutex
	addrs map[string]bool
}

// take returns the addresses that were dialed since the last call.
func (r *dialRecorder) take() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	addrs := r.addrs
	r.addrs = make(map[string]bool)
	return addrs
}

// dialRecordingHost is a host that reports its dials to a dialRecorder.
type dialRecordingHost struct {
	clusterkit.Network
	recorder *dialRecorder
}

func (h dialRecordingHost) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	h.recorder.mu.Lock()
	h.recorder.addrs[addr] = true
	h.recorder.mu.Unlock()
	return h.Network.DialContext(ctx, addr)
}

// countLabeledGoroutines counts the goroutines that have inherited the profiler label "test" with the given
// value. Unlike runtime.NumGoroutine, it ignores those of parallel tests.
func countLabeledGoroutines(t *testing.T, value string) (total int) {
	t.Helper()
	var profile strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
		t.Fatal(err)
	}
	_, groups, _ := strings.Cut(profile.String(), "\n")
	for group := range strings.SplitSeq(groups, "\n\n") {
		var count int
		if _, err := fmt.Sscan(group, &count); err == nil && strings.Contains(group, `"test":"`+value+`"`) {
			total += count
		}
	}
	return total
}

// TestRetire_ScaleDownLeavesNoResidue checks each way in which an autoscaler removes nodes. Afterwards the
// cluster must be healthy, and must spend no connection or goroutine on those nodes.
func TestRetire_ScaleDownLeavesNoResidue(t *testing.T) {
	run(t, testRetireScaleDownLeavesNoResidue)
}

func testRetireScaleDownLeavesNoResidue(t *testing.T, c *cluster) {
	pprof.SetGoroutineLabels(pprof.WithLabels(t.Context(), pprof.Labels("test", t.Name())))
	var dials dialRecorder
	dials.take()
	ids := map[string]string{"node-4": "drained", "node-5": "stopped", "node-6": "powered-off"}
	c.configure = func(o *clusterkit.Options) {
		o.NodeID = cmp.Or(ids[o.NodeID], o.NodeID)
		o.Config.HealAfter = 10 * time.Second
		o.Network = dialRecordingHost{o.Network, &dials}
	}
	nodes := c.form(3)
	// The minimum excludes the goroutines of requests that happen to be in flight.
	idleGoroutines := func() int {
		time.Sleep(40 * time.Second) // lets idle connections expire
		least := countLabeledGoroutines(t, t.Name())
		for range 10 {
			time.Sleep(330 * time.Millisecond)
			least = min(least, countLabeledGoroutines(t, t.Name()))
		}
		return least
	}
	before := idleGoroutines()

	extra := []*Node{c.add(), c.add(), c.add()}
	awaitTopology(t, nodes[0], "six nodes", func(topo *topology.Topology) bool {
		return topo.HasReplicas("powered-off") && healthy(topo, 3)
	})
	if err := extra[0].Operator.Drain(t.Context(), "drained", nil); err != nil {
		t.Fatal(err)
	}
	if err := extra[0].Stop(); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, nodes[0], "the drained node to be down", func(topo *topology.Topology) bool {
		return !topo.Active("drained")
	})
	if health := nodes[0].Health(); health.Status != public.Healthy {
		t.Errorf("health after a drained node has stopped: %+v", health)
	}
	if err := extra[1].Stop(); err != nil {
		t.Fatal(err)
	}
	c.network.Isolate(c.ip(extra[2]))
	_ = extra[2].Stop() // The peers see only silence.
	awaitTopology(t, nodes[0], "only the drained node's record to remain", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 4 && topo.Node("drained") != nil &&
			health.Of(topo, health.Observations{}).Status == public.Healthy
	})

	// Connection pools differ by a few goroutines. Each node that the leader still calls would cost more.
	time.Sleep(20 * time.Second)
	after := idleGoroutines()
	t.Logf("goroutines: %d before, %d after", before, after)
	if before == 0 || after > before+8 {
		t.Errorf("the cluster has %d goroutines, and had %d before it was scaled", after, before)
	}
	raft := nodes[0].Consensus()
	if servers := slices.Concat(raft.Voters, raft.NonVoters); len(servers) != len(nodes) {
		t.Errorf("the log goes to %v, want only the running nodes", servers)
	}
	dials.take()
	time.Sleep(20 * time.Second)
	for addr := range dials.take() {
		for _, node := range extra {
			if strings.HasPrefix(addr, c.ip(node)+":") {
				t.Errorf("a peer still dials %s at %s", node.ID(), addr)
			}
		}
	}

	// The nodes can return, with or without a record.
	for _, node := range extra[:2] {
		awaitReady(t, c.restart(node))
	}
	if n := nodes[0].Topology().Node("drained"); n.Intent != topology.IntentDrain {
		t.Errorf("the drained node returned with the intent %q", n.Intent)
	}
}

// TestRetire_EmptyNodeDoesNotBlockNewStore checks that a store is enabled although a stopped node without
// replicas does not declare it.
func TestRetire_EmptyNodeDoesNotBlockNewStore(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := c.form(4)
		if err := nodes[3].Operator.Drain(t.Context(), "node-4", nil); err != nil {
			t.Fatal(err)
		}
		if err := nodes[3].Stop(); err != nil {
			t.Fatal(err)
		}
		c.setUp = func(n *Node) { attachTables(t, n, &fakeTables{}) }
		for i, old := range nodes[:3] {
			if err := old.Stop(); err != nil {
				t.Fatal(err)
			}
			nodes[i] = c.restart(old)
			awaitReady(t, nodes[i])
		}
		if n := nodes[2].Topology().NodeWithoutTables(); n != nil {
			t.Fatalf("%s keeps the store from being enabled", n.ID)
		}
		c.setUp = nil
		_ = c.Start(3)  // WaitReady returns the same error.
		defer c.Kill(3) // Otherwise the cluster would report the failure.
		outdated := c.App(3)
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if err := outdated.Readiness.WaitReady(ctx); !errors.Is(err, clusterkit.ErrRefused) {
			t.Errorf("the node returned without the store: got %v, want ErrRefused", err)
		}
	})
}
