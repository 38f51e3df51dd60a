package repair

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// newLostCluster returns a cluster in which no replica can read the keys "c" to "e".
func newLostCluster(t *testing.T) *cluster {
	c := newCluster(t)
	for _, n := range c.nodes() {
		n.damage(keys("c", "f"))
	}
	c.run(uptime.TickInterval)
	if !c.node1.MayRecover() || c.node1.PrepareSnapshot() {
		t.Fatal("the primary gives up before it has asked all sources three times")
	}
	c.run(time.Second)
	return c
}

// acceptLoss does step 1 of a discard.
func (c *cluster) acceptLoss() {
	previous := c.topology
	c.topology = enginetest.Topology("node-1", "node-2", "node-3")
	p := c.topology.Partitions[0]
	p.Epoch = previous.Partitions[0].Epoch + 1
	p.DiscardEpoch, p.PreviousDiscardEpoch = p.Epoch, previous.Partitions[0].DiscardEpoch
	for i := range p.Replicas {
		p.Replicas[i].State, p.Replicas[i].Integrity = topology.ReplicaLearner, topology.IntegrityDamaged
	}
	p.Replicas[0].State, p.Replicas[0].Integrity = topology.ReplicaInSync, topology.IntegrityDiscarding
	for _, n := range c.nodes() {
		n.VerifyBeforeDiscard(previous)
	}
	c.node1.apply(c.node1.applied.Index + 1)
}

func TestLostSpan_IsRepairedByAReplicaThatReturns(t *testing.T) {
	c := newLostCluster(t)
	n := c.node1
	if n.MayRecover() || n.NeedsLog() || !n.PrepareSnapshot() {
		t.Fatal("the primary must fail reads, release its log, and send snapshots without the span")
	}
	c.run(time.Minute)
	c.requests = nil
	if c.run(time.Minute); len(c.requests) > 3*2*20 || n.patches > 0 {
		t.Errorf("three nodes have sent %d requests in a minute, want a round every 3.2 s", len(c.requests))
	}

	c.node3 = c.newNode("node-3")
	if c.node3.commitReports(); !n.MayRecover() || n.PrepareSnapshot() {
		t.Error("the primary does not wait for the intact replica")
	}
	c.run(4 * time.Second)
	n.wantRepaired()
}

func TestPrepareSnapshot_SpreadsNoWrongValues(t *testing.T) {
	c := newLostCluster(t)
	c.node1.repairer.ReportDiverged(keys("c", "f"))
	if c.run(time.Second); c.node1.MayRecover() || c.node1.PrepareSnapshot() {
		t.Error("a diverged replica without a source sends a snapshot")
	}
}

func TestPrepareSnapshot_RestoresALostAppliedState(t *testing.T) {
	c := newCluster(t)
	for _, n := range c.nodes() {
		n.damage(kv.KeySpan(layout.StateKey(0)))
	}
	if c.run(time.Second); c.node1.PrepareSnapshot() {
		t.Fatal("the primary sends a snapshot without its applied state")
	}
	c.run(2 * uptime.TickInterval)
	c.node1.wantRepaired()
}

// This is the case under "Lost spans" in the package comment.
func TestDiscard_DeletesOnlyWhatNoReplicaCanRepair(t *testing.T) {
	c := newLostCluster(t)
	n := c.node1
	c.acceptLoss()
	if c.run(time.Second); n.patches > 0 || n.PrepareSnapshot() {
		t.Fatal("the primary discards or sends a snapshot before it has read its whole replica")
	}
	if len(n.verifications) != 1 || len(c.node2.verifications) != 0 {
		t.Fatalf("got the verifications %x and %x, want one on the primary", n.verifications, c.node2.verifications)
	}

	// The verification finds more damage, which the other replicas can repair.
	n.damage(keys("m", "p"))
	n.repairer.Verified(n.verifications[0])
	c.run(2 * time.Second)
	if n.IsDamaged() || !n.PrepareSnapshot() || n.store[string(key("c"))] != nil {
		t.Fatalf("the primary has not discarded %q", n.DamagedSpans())
	}
	n.badBlocks = format.SpanSet{keys("c", "f")} // All other keys must be intact.
	n.wantExact()
}

func TestDiscard_IsNotUndoneByAnEarlierPiece(t *testing.T) {
	c := newCluster(t)
	c.acceptLoss()
	n := c.node1
	n.repairer.Verified(n.verifications[0])
	n.commitReports() // The discard is complete.
	n.damage(keys("c", "f"))
	if c.run(time.Second); n.patches > 0 {
		t.Error("the primary installs a piece from before the discard")
	}
}

func TestDiscard_IsNotUndoneDuringTheNextOne(t *testing.T) {
	c := newLostCluster(t)
	n, absent := c.node1, c.newNode("node-3")
	c.acceptLoss()
	n.repairer.Verified(n.verifications[0])
	c.run(2 * time.Second)

	c.node3 = absent // It returns with the keys from before the first discard.
	n.damage(keys("c", "f"))
	c.acceptLoss()
	n.repairer.Verified(n.verifications[1])
	if c.run(2 * time.Second); n.IsDamaged() || n.store[string(key("c"))] != nil {
		t.Errorf("got the damage %q and the discarded value %q", n.DamagedSpans(), n.store[string(key("c"))])
	}
}
