package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// MustCopyBeforeStop reports whether p has to be copied to another node before the given node stops. The planner uses
// it to start the copy, and a stopping node to wait for it.
//
// Suppose that a, b and c have the replicas of p, and that d is empty:
//
//   - If only a stops, as in a rolling restart, b and c keep serving. Nothing is copied.
//   - If a, b and c stop, as in a blue/green deployment, p is copied to d. It makes no difference if a and b have
//     already exited, because the signals of an orchestrator never arrive at the same moment.
//   - If d stops too, no node remains, and nothing is copied.
//
// A durable replica that is the last one for another reason, such as a replication factor of 1, is not copied either.
// It returns with its node, and a copy would make every restart as slow as a drain.
func MustCopyBeforeStop(t *topology.Topology, p *topology.Partition, nodeID string) bool {
	if need := t.Needs(p, nodeID, topology.AbsenceStop); need != topology.NeedLastCopy && need != topology.NeedRepair {
		return false
	}
	stopping := t.Node(nodeID)
	othersStopToo := slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		n := t.Node(r.Node)
		return n != stopping && (n.RestartTTL != 0 || n.Reason == topology.DownStopped)
	})
	if stopping.Storage() == topology.StorageDurable && !othersStopToo {
		return false
	}
	return slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool { return CanTakeOverFrom(n, stopping) })
}

// AwaitsHandoverCopy reports whether the primary of p has announced its stop, and p must be copied first.
func AwaitsHandoverCopy(t *topology.Topology, p *topology.Partition) bool {
	return p.Primary != "" && t.Node(p.Primary).RestartTTL != 0 && MustCopyBeforeStop(t, p, p.Primary)
}

// CanTakeOverFrom reports whether n can be given the last replica of a stopping node. A node that stores nothing
// cannot take over from one that has data, because its copy would succeed without copying anything.
func CanTakeOverFrom(n, stopping *topology.Node) bool {
	keepsData := n.Storage() != topology.StorageNone || stopping.Storage() == topology.StorageNone
	return n != stopping && AcceptsReplicas(n) && keepsData
}

// AcceptsReplicas reports whether the node is eligible for new replicas, and has not announced a stop.
func AcceptsReplicas(n *topology.Node) bool { return n.Eligible() && n.RestartTTL == 0 }
