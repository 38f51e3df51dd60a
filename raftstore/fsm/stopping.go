package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// MustCopyBeforeStop reports whether p cannot spare the given node, and a node that stays can take a copy. The planner
// uses it to start the copy, and a stopping node to wait for it.
//
// Suppose that a, b and c have the replicas of p, and that d and e are empty:
//
//   - If only a stops, as in a rolling restart, b and c keep serving. Nothing is copied.
//   - If a, b and c stop, as in a blue/green deployment, p is copied to d, and to e if its writes need two replicas.
//   - If d and e stop too, no node remains, and nothing is copied.
//
// With a replication factor of 1, a durable replica is not copied either. It returns with its node, and a copy would
// make every restart as slow as a drain. A node with a state in memory has no such choice.
func MustCopyBeforeStop(t *topology.Topology, p *topology.Partition, nodeID string) bool {
	if t.CanSpare(p, nodeID, topology.AbsenceStop) {
		return false
	}
	stopping := t.Node(nodeID)
	if stopping.Storage == topology.StorageDurable && t.Config.ReplicationFactor == 1 && !stopping.HasState() {
		return false
	}
	return slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool {
		r := p.Replica(n.ID)
		return CanTakeOverFrom(n, stopping) && (r == nil || r.State != topology.ReplicaInSync)
	})
}

// HandoverSource returns a node that has announced its stop and must wait for a copy of p, or nil if there is none.
// It prefers the primary, so that the role moves with the copy.
func HandoverSource(t *topology.Topology, p *topology.Partition) (source *topology.Node) {
	if p.Primary == "" {
		return nil
	}
	for _, r := range p.Replicas {
		n := t.Node(r.Node)
		if n.RestartTTL != 0 && (source == nil || n.ID == p.Primary) && MustCopyBeforeStop(t, p, n.ID) {
			source = n
		}
	}
	return source
}

// CanTakeOverFrom reports whether n can be given a replica of a stopping node. A node without a store
// cannot take over from a node with one, because its copy would succeed without copying anything.
func CanTakeOverFrom(n, stopping *topology.Node) bool {
	keepsData := !n.LacksStore() || !stopping.DeclaresStore()
	return n != stopping && n.CanTakeReplicas() && n.Stays() && keepsData
}
