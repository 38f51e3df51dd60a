package systemtest

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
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

type healthChange struct{ before, after clusterkit.Health }

// lifecycle records the lifecycle hooks of one node.
type lifecycle struct {
	joins       recorder[clusterkit.Node]
	rejoins     recorder[clusterkit.NodeRejoin]
	leaves      recorder[clusterkit.NodeLeave]
	starts      recorder[clusterkit.RebalanceStart]
	completions recorder[clusterkit.RebalanceComplete]
	losses      recorder[clusterkit.DataLoss]
	health      recorder[healthChange]
}

func recordLifecycle(ck *clusterkit.ClusterKit) *lifecycle {
	l := new(lifecycle)
	ck.OnNodeJoin(l.joins.add)
	ck.OnNodeRejoin(l.rejoins.add)
	ck.OnNodeLeave(l.leaves.add)
	ck.OnRebalanceStart(l.starts.add)
	ck.OnRebalanceComplete(l.completions.add)
	ck.OnDataLoss(l.losses.add)
	ck.OnClusterHealthChange(func(before, after clusterkit.Health) { l.health.add(healthChange{before, after}) })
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
		joined := c.App(0).joins.await(t, "OnNodeJoin", func(n clusterkit.Node) bool { return n.ID == "node-2" })
		if want := c.Node(2).Snapshot().Node("node-2"); joined.IP != want.IP || joined.UUID != want.UUID {
			t.Errorf("OnNodeJoin got %+v, want %+v", joined, want)
		}
		checkRestartHooks(t, c)
		checkRebalanceHooks(t, c)
	})
}

func checkRestartHooks(t *testing.T, c *clustertest.Cluster[*lifecycle]) {
	hooks := c.App(0)
	replicas, primaries := assignments(c.Node(0), "node-2")
	isHealthy := func(h healthChange) bool { return h.after.Status == clusterkit.Healthy }
	hooks.health.await(t, "OnClusterHealthChange", isHealthy)

	eventually(t, "SafeToStop", func() bool { return c.Node(0).Admin().SafeToStop("node-2").Safe })
	c.Kill(2)
	left := hooks.leaves.await(t, "OnNodeLeave", func(e clusterkit.NodeLeave) bool { return e.Node.ID == "node-2" })
	if left.Reason == "" || !slices.Equal(left.Partitions, replicas) || !slices.Equal(left.Primaries, primaries) {
		t.Errorf("OnNodeLeave got %+v, want a reason, partitions %v and primaries %v", left, replicas, primaries)
	}
	change := hooks.health.await(t, "OnClusterHealthChange", func(h healthChange) bool {
		return h.after.NodesDown == 1
	})
	if change.before.Status != clusterkit.Healthy || change.after.Status != clusterkit.Degraded {
		t.Errorf("OnClusterHealthChange got %+v, want healthy and then degraded", change)
	}

	const downtime = time.Second
	time.Sleep(downtime)
	c.Restart(2)
	back := hooks.rejoins.await(t, "OnNodeRejoin", func(e clusterkit.NodeRejoin) bool { return e.Node.ID == "node-2" })
	if back.Node.Incarnation != tablehost.Of(c.Node(2)).Incarnation() || back.Offline < downtime ||
		!slices.Equal(back.PartitionsBefore, replicas) {
		t.Errorf("OnNodeRejoin got %+v, want the new incarnation, %v offline and %v", back, downtime, replicas)
	}
	hooks.health.await(t, "OnClusterHealthChange", isHealthy)
	c.WaitHealthy()
}

func checkRebalanceHooks(t *testing.T, c *clustertest.Cluster[*lifecycle]) {
	hooks := c.App(0)
	eventually(t, "the end of the rebalance", func() bool { return c.Node(0).Snapshot().Rebalance.Done })
	replicas, _ := assignments(c.Node(0), "node-2")

	must(t, c.Node(0).Admin().Drain(t.Context(), "node-2", nil))
	start := hooks.starts.await(t, "OnRebalanceStart", func(e clusterkit.RebalanceStart) bool {
		return e.Trigger == "drain"
	})
	end := hooks.completions.await(t, "OnRebalanceComplete", func(e clusterkit.RebalanceComplete) bool {
		return e.Session == start.Session
	})
	if end.Trigger != "drain" || end.Copies != len(replicas) || end.Moves < end.Copies || end.Aborted != 0 {
		t.Errorf("OnRebalanceComplete got %+v, want a drain with %d copies", end, len(replicas))
	}
}
