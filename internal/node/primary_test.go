package node_test

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestIsPrimary_FalseOnceRoleMoveStarts(t *testing.T) {
	t.Parallel()
	run(t, func(t *testing.T, c *cluster) {
		// The test decides what n applies, so n does not run. It borrows the lease of a node that does.
		running := c.add()
		c.WaitHealthy()
		n := node.WithTopology(t, 3)
		topo := n.Topology()
		topo.Node("node-1").StateIndex = running.Ownership.Registration()
		process := ownership.Process{Incarnation: 1, Leases: running.Leases()}
		if err := n.Ownership.Publish(topo, process); err != nil {
			t.Fatal(err)
		}

		p := topo.Partitions[0].Public()
		topo, _ = fsm.Apply(topo, 100, fsm.Entry{Commands: []fsm.Command{
			fsm.Ack{
				Partition: 0, Node: "node-2", Incarnation: 1, Session: topo.Partitions[0].Replica("node-2").Session,
				Step: fsm.AckCopied,
			},
		}})
		if !n.Ownership.Lookups().IsPrimary(p) {
			t.Fatal("node-1 should lead partition-0")
		}
		topo, out := fsm.Apply(topo, 101, fsm.Entry{Commands: []fsm.Command{
			fsm.MoveStart{Partition: 0, Version: 100, From: "node-1", To: "node-2", RoleOnly: true},
		}})
		if !out[0].Changed() {
			t.Fatal(out[0].Reason)
		}
		other := topo.Partitions[1].Public()
		wasPrimary, wasReplica := n.Ownership.Lookups().IsPrimary(other), n.Ownership.Lookups().IsReplica(other)
		if err := n.Ownership.Publish(topo, process); err != nil {
			t.Fatal(err)
		}
		if n.Ownership.Lookups().IsPrimary(p) || n.Ownership.Lookups().IsReplica(p) {
			t.Error("the node still reports a role after its primary role was revoked")
		}
		if n.Ownership.Lookups().IsPrimary(other) != wasPrimary ||
			n.Ownership.Lookups().IsReplica(other) != wasReplica {
			t.Error("another partition changed")
		}
	})
}
