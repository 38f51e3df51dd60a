package topologytest

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// CheckUnassignments verifies that partition i has lost no durable replica without a reason, between a topology and
// the next one. It states the rule without calling Topology.Needs, so that it can find a mistake there.
//
// A node deletes a replica that is unassigned. The partition must therefore keep a primary with an undamaged in-sync
// replica. Unless an operator drains the node, the replica must also have a replacement: either the target of its move
// is in-sync, or as many replicas as the replication factor are. A node that was down must get the replica
// back when it returns.
func CheckUnassignments(before, after *topology.Topology, i int) error {
	prev, next := before.Partitions[i], after.Partitions[i]
	intact := 0
	for _, r := range next.Replicas {
		if r.State == topology.ReplicaInSync && !r.Damaged() && after.Active(r.Node) {
			intact++
		}
	}
	for _, r := range prev.Replicas {
		was, n := before.Node(r.Node), after.Node(r.Node)
		if next.Replica(r.Node) != nil || n == nil || n.UUID != was.UUID || was.Storage != topology.StorageDurable {
			continue // The replica stays, an operator has removed the node, or no data is on its disk.
		}
		var isReplaced, isUnfinishedCopy bool
		if m := prev.Move; m != nil {
			target := next.Replica(m.To)
			isReplaced = m.From == r.Node && target != nil && target.State == topology.ReplicaInSync
			isUnfinishedCopy = m.To == r.Node && m.Stage == topology.StagePrepare
		}
		switch {
		case n.State == topology.NodeDown && !after.HasFormerReplica(n.UUID, i):
			return fmt.Errorf("%s: %s is down, and would delete its replica when it returns", prev.ID, r.Node)
		case next.Primary == "" || intact == 0:
			return fmt.Errorf("%s: the replica on %s was unassigned, although it may be the last copy", prev.ID, r.Node)
		case !isReplaced && !isUnfinishedCopy && !n.Draining() && intact < after.Config.ReplicationFactor:
			return fmt.Errorf("%s: the replica on %s was unassigned without a replacement", prev.ID, r.Node)
		}
	}
	for _, n := range after.Nodes {
		hasReturned := n.State == topology.NodeActive && before.HasFormerReplica(n.UUID, i)
		if hasReturned && n.Storage == topology.StorageDurable && next.Replica(n.ID) == nil {
			return fmt.Errorf("%s: %s has returned, and deletes its former replica without a move", prev.ID, n.ID)
		}
	}
	return nil
}
