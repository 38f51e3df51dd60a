package repair

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func TestVerification_KeepsTheMarkOfAnEarlierProcess(t *testing.T) {
	c := newCluster(t)
	n := c.node2
	n.replicaInTopology().Integrity = topology.IntegrityDamaged
	for _, n := range c.nodes() {
		n.repairer.VerifyMarkedReplicas()
	}
	c.run(time.Second)
	if len(n.verifications) != 1 || len(c.node1.verifications) != 0 || !n.replicaInTopology().Damaged() {
		t.Fatal("only node-2 must read its replica, and keep its mark until then")
	}
	n.repairer.Verified(n.verifications[0])
	c.run(uptime.TickInterval)
	n.wantRepaired()
}

func TestHasUnreportedDamage_ConcernsOnlyAReplicaThatCatchesUp(t *testing.T) {
	n := newCluster(t).node2
	check := func(state string, want bool) {
		t.Helper()
		if got := n.HasUnreportedDamage(); got != want {
			t.Errorf("%s: got %t", state, got)
		}
	}
	n.replicaInTopology().State = topology.ReplicaLearner
	check("intact", false)
	n.damage(keys("c", "f"))
	check("damaged learner", true)
	n.replicaInTopology().State = topology.ReplicaInSync
	check("in-sync", false)
	n.replicaInTopology().State = topology.ReplicaLagging
	n.commitReports()
	check("reported", false)
}

func TestUnassignedDamage_IsCleared(t *testing.T) {
	c := newCluster(t)
	n := c.node2
	n.damage(kv.KeySpan(format.LayoutKey))
	n.repairer.Continue()
	if _, ok := n.patch.Partition(); ok {
		t.Error("the layout belongs to a replica")
	}
	if n.installPatch(); !bytes.Equal(n.store[string(format.LayoutKey)], layout.Encode()) {
		t.Error("the patch has not restored the layout")
	}

	n.damage(keys("c", "f"))
	n.Remove()
	if n.repairer.Continue(); !slices.Equal(n.drops, []int{0}) || n.repairer.IsDamaged(0) {
		t.Errorf("got the drops %v, want that of the removed replica", n.drops)
	}
}

func TestUnassignedDamage_StaysWhileItReachesIntoAReplica(t *testing.T) {
	n := newCluster(t).node2
	n.damage(kv.Span{Start: key("x"), End: kv.Successor(format.LayoutKey)})
	if n.repairer.Continue(); n.patch != nil || len(n.drops) > 0 {
		t.Error("the node gives up a range that may have the last copy of some keys")
	}
}
