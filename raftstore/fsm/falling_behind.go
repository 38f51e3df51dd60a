package fsm

import "github.com/skshohagmiah/clusterkit/internal/topology"

// MarkFallingBehind sets or clears Replica.FallingBehind of a learner or a lagging replica for the primary.
type MarkFallingBehind struct {
	Partition     int
	Epoch         uint64 // must be the partition's current epoch, which fences a former primary
	Node          string
	Session       uint64 // must be the replica's current session
	FallingBehind bool
}

func (c MarkFallingBehind) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	if !ok {
		return notFound("partition")
	}
	r := p.Replica(c.Node)
	switch {
	case p.Primary == "" || p.Epoch != c.Epoch:
		return notPrimary("the epoch is not current")
	case r == nil || r.Session != c.Session:
		return conflict("the node has no replica with this session")
	case r.FallingBehind == c.FallingBehind:
		return unchanged("the replica already has this flag")
	case !isCopying(&d.next, p, r):
		return conflict("the replica is not copying the partition")
	}
	d.mutablePartition(c.Partition).Replica(c.Node).FallingBehind = c.FallingBehind
	return changed()
}

// isCopying reports whether r is catching up on an active node, and has a primary to copy from.
func isCopying(t *topology.Topology, p *topology.Partition, r *topology.Replica) bool {
	return r.CatchingUp() && p.Primary != "" && t.Active(r.Node)
}

// clearFallingBehindIfCopyEnded clears the flag of each replica of partition i that no longer copies.
func (d *draft) clearFallingBehindIfCopyEnded(i int) {
	p := d.next.Partitions[i]
	for k := range p.Replicas {
		if r := &p.Replicas[k]; r.FallingBehind && !isCopying(&d.next, p, r) {
			d.mutablePartition(i).Replicas[k].FallingBehind = false
		}
	}
}
