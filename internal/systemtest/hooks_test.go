package systemtest

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// eventually waits until the condition holds. Call it in a bubble, where the timeout costs no real time.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	deadline := time.Now().Add(5 * time.Minute)
	for !condition() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// recorder collects the arguments of a hook.
type recorder[E any] struct {
	mu     sync.Mutex
	events []E
}

func (r *recorder[E]) add(event E) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, event)
}

// await returns the first matching event. It discards that event and the earlier ones.
func (r *recorder[E]) await(t *testing.T, hook string, matches func(E) bool) (event E) {
	t.Helper()
	eventually(t, "a call of "+hook, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		i := slices.IndexFunc(r.events, matches)
		if i < 0 {
			return false
		}
		event = r.events[i]
		r.events = r.events[i+1:]
		return true
	})
	return event
}

// lifecycle records the events of one node, by kind.
type lifecycle struct {
	joins, rejoins, leaves, starts, completions, losses, health, primaries recorder[topology.Event]
}

func recordLifecycle(ck *clusterkit.ClusterKit) *lifecycle {
	l := new(lifecycle)
	recorders := map[topology.EventKind]*recorder[topology.Event]{
		topology.EventNodeJoin: &l.joins, topology.EventNodeRejoin: &l.rejoins, topology.EventNodeLeave: &l.leaves,
		topology.EventRebalanceStart: &l.starts, topology.EventRebalanceComplete: &l.completions,
		topology.EventDataLoss: &l.losses, topology.EventHealthChange: &l.health,
		topology.EventPrimaryChange: &l.primaries,
	}
	ck.OnEvent(func(e topology.Event) {
		if r := recorders[e.Kind]; r != nil {
			r.add(e)
		}
	})
	return l
}

func withReplicas(count int) clustertest.Option {
	return func(_ int, o *clusterkit.Options) { o.Config.ReplicationFactor = count }
}

// assignments returns the IDs of the partitions that have a replica on a node, and of those that it is primary of.
func assignments(ck *clusterkit.ClusterKit, node string) (replicas, primaries []string) {
	for _, p := range ck.Snapshot().Partitions {
		if p.Replica(node) != nil {
			replicas = append(replicas, p.ID)
		}
		if p.Primary == node {
			primaries = append(primaries, p.ID)
		}
	}
	return replicas, primaries
}

func TestLifecycleHooks_ReportClusterChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, recordLifecycle, withReplicas(2))
		joined := c.App(0).joins.await(t, "OnEvent", func(e topology.Event) bool { return e.Node.ID == "node-2" }).Node
		if want := c.Node(2).Snapshot().Node("node-2"); joined.IP != want.IP || joined.UUID != want.UUID {
			t.Errorf("OnEvent got %+v, want %+v", joined, want)
		}
		checkRestartHooks(t, c)
		checkRebalanceHooks(t, c)
	})
}

func checkRestartHooks(t *testing.T, c *clustertest.Cluster[*lifecycle]) {
	hooks := c.App(0)
	replicas, primaries := assignments(c.Node(0), "node-2")
	isHealthy := func(e topology.Event) bool { return e.Health == clusterkit.Healthy }
	hooks.health.await(t, "OnEvent", isHealthy)

	eventually(t, "SafeToStop", func() bool { return c.Node(0).Admin().SafeToStop("node-2").Safe })
	c.Kill(2)
	left := hooks.leaves.await(t, "OnEvent", func(e topology.Event) bool { return e.Node.ID == "node-2" })
	if left.Reason == "" || !slices.Equal(left.Partitions, replicas) {
		t.Errorf("got %#v, want a reason and partitions %v", left, replicas)
	}
	for _, id := range primaries {
		hooks.primaries.await(t, "OnEvent", func(e topology.Event) bool {
			return e.Partitions[0] == id && e.From == "node-2" && e.Effect == topology.EffectBad
		})
	}
	change := hooks.health.await(t, "OnEvent", func(e topology.Event) bool { return !isHealthy(e) })
	if change.Health != clusterkit.Degraded {
		t.Errorf("got %q, want a degraded cluster", change)
	}

	const downtime = time.Second
	time.Sleep(downtime)
	c.Restart(2)
	back := hooks.rejoins.await(t, "OnEvent", func(e topology.Event) bool { return e.Node.ID == "node-2" })
	if back.Node.Incarnation != attach.Of(c.Node(2)).Incarnation() || back.Duration < downtime ||
		!slices.Equal(back.Partitions, replicas) {
		t.Errorf("OnEvent got %+v, want the new incarnation, %v offline and %v", back, downtime, replicas)
	}
	hooks.health.await(t, "OnEvent", isHealthy)
	c.WaitHealthy()
}

func checkRebalanceHooks(t *testing.T, c *clustertest.Cluster[*lifecycle]) {
	hooks := c.App(0)
	eventually(t, "the end of the rebalance", func() bool { return c.Node(0).Snapshot().Rebalance.Done })
	replicas, _ := assignments(c.Node(0), "node-2")

	must(t, c.Node(0).Admin().Drain(t.Context(), "node-2", nil))
	hooks.starts.await(t, "OnEvent", func(e topology.Event) bool {
		return e.Rebalance.Trigger == "drain"
	})
	end := hooks.completions.await(t, "OnEvent", func(e topology.Event) bool {
		return e.Rebalance.Trigger == "drain"
	}).Rebalance
	if !end.Done || end.Copies != len(replicas) || end.Moves < end.Copies || end.Aborted != 0 {
		t.Errorf("OnEvent got %+v, want a drain with %d copies", end, len(replicas))
	}
}

// The original quick start registers its hook after Start. A copy to such a node would end without copying anything.
func TestOnPartitionChange_RegisteredSoonAfterStartMissesNoCopy(t *testing.T) {
	for _, test := range []struct {
		nodes           int // The copies from a single node are urgent.
		hasTable, stops bool
	}{{nodes: 1}, {nodes: 3}, {nodes: 3, hasTable: true}, {nodes: 3, stops: true}} {
		nodes := test.nodes
		bubble.Test(t, func(t *testing.T) {
			c := clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) *sync.Map {
				if node.GetMyNodeID() != nodeID(nodes) {
					node.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) {})
				}
				if test.hasTable {
					replica.New[int](node, "visits", replica.Options{})
				}
				return new(sync.Map)
			})
			time.Sleep(time.Minute)
			c.Restart(nodes)
			var stops sync.WaitGroup
			if test.stops {
				stops.Go(func() { _ = c.Stop(1, 2) }) // Only the copies matter here.
			}
			time.Sleep(time.Second)
			added, copied := c.Node(nodes), c.App(nodes)
			added.OnPartitionChange(func(partition string, _, _ *clusterkit.Node) { copied.Store(partition, true) })
			stops.Wait()
			eventually(t, "copies to the new node", func() bool {
				return added.Snapshot().Loads()[nodeID(nodes)].Primaries > 0
			})
			for _, p := range added.Snapshot().Partitions {
				r := p.Replica(nodeID(nodes))
				if _, ok := copied.Load(p.ID); !ok && r != nil && r.State == topology.ReplicaInSync {
					t.Fatalf("%+v: the new node holds %s, but has never copied it", test, p.ID)
				}
			}
		})
	}
}
