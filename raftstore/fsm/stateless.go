package fsm

import "github.com/skshohagmiah/clusterkit/internal/topology"

// ReassignStateless brings an offline partition that has nothing to lose online on any active node, in a higher epoch.
// That node gets the only replica, and healing adds the others. The partition records no loss.
//
// The previous primary cannot still be serving. A partition goes offline only when its primary is committed as down,
// which requires that the process has exited or that its lease has ended.
type ReassignStateless struct {
	Partition int
	Version   uint64 // must match the partition's version
	Node      string // the ID of the new primary
}

func (c ReassignStateless) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case p.Version != c.Version:
		return conflict("the partition changed since the plan")
	case !CanStartAnywhere(&d.next, p):
		return conflict("the partition has a primary, or a replica that may have data")
	case !d.next.Active(c.Node):
		return conflict("the node is not active")
	case d.next.Node(c.Node).ForwardOnly:
		return conflict(reasonForwardOnly(c.Node))
	}
	d.reassignStateless(c.Partition, c.Node)
	return changed()
}

// CanStartAnywhere reports whether p is offline and has nothing to lose.
func CanStartAnywhere(t *topology.Topology, p *topology.Partition) bool {
	return p.Primary == "" && t.IsStateless(p)
}

// reassignStateless makes an active node the primary and the only replica of a partition.
func (d *draft) reassignStateless(partition int, nodeID string) {
	p := d.mutablePartition(partition)
	p.Replicas = []topology.Replica{{Node: nodeID, State: topology.ReplicaInSync, Session: d.index}}
	if p.Move != nil { // Only a move that is settling outlasts its primary.
		cancelMove(p, topology.MoveInvalidated)
	}
	d.setPrimary(p, nodeID)
}

// statelessOfflinePartitions returns the indexes of the partitions that can start anywhere and have a replica on the
// node.
func (d *draft) statelessOfflinePartitions(nodeID string) []int {
	var indexes []int
	for i, p := range d.next.Partitions {
		if p.Replica(nodeID) != nil && CanStartAnywhere(&d.next, p) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
