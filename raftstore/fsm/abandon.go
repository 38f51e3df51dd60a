package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// AbandonReplicas removes all replicas of a partition and marks it as Lost. All of them must be on volatile nodes that
// are down. The following Place starts the partition empty in a higher epoch, and counts the loss.
type AbandonReplicas struct {
	Partition int
	Version   uint64 // must match the partition's version
}

func (c AbandonReplicas) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case p.Version != c.Version:
		return conflict("the partition changed since the plan")
	case !HasOnlyDownVolatileReplicas(&d.next, p):
		return conflict("the replicas are not all on volatile nodes that are down")
	}
	p = d.mutablePartition(c.Partition)
	p.Replicas = nil
	p.Lost = true
	d.cancelMoveIfInvalid(p)
	return changed()
}

// HasOnlyDownVolatileReplicas reports whether p has data only in the memory of nodes that are down: all its replicas
// are on such nodes, none of them is durable, and p is not stateless.
func HasOnlyDownVolatileReplicas(t *topology.Topology, p *topology.Partition) bool {
	return len(p.Replicas) > 0 && !t.IsStateless(p) && !slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		return t.Active(r.Node) || t.Node(r.Node).Storage == topology.StorageDurable
	})
}

// abandonSoleReplicas applies AbandonReplicas to each partition whose only replica is on the node.
// It has no effect unless the node is volatile and down.
func (d *draft) abandonSoleReplicas(nodeID string) {
	for i, p := range d.next.Partitions {
		if len(p.Replicas) == 1 && p.Replica(nodeID) != nil {
			AbandonReplicas{Partition: i, Version: p.Version}.apply(d)
		}
	}
}
