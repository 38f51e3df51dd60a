package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/topology"
)

// markUnreachableIfMajorityMissed marks an active node as unreachable if it has missed writes from a majority of the
// primaries that replicate to it. Requiring a majority avoids blaming the node for one faulty primary.
func (d *draft) markUnreachableIfMajorityMissed(nodeID string) {
	n := d.next.Node(nodeID)
	if n.Unreachable || n.State != topology.NodeActive {
		return
	}
	missedFrom, total := d.next.MissedWrites(nodeID)
	if 2*len(missedFrom) > total {
		d.mutableNode(n).Unreachable = true
	}
}

// clearUnreachableIfCaughtUp clears the mark of each unreachable node whose replicas no longer miss any write.
func (d *draft) clearUnreachableIfCaughtUp() {
	for _, n := range d.next.Nodes {
		if !n.Unreachable {
			continue
		}
		missesWrites := slices.ContainsFunc(d.next.Partitions, func(p *topology.Partition) bool {
			r := p.Replica(n.ID)
			return r != nil && r.Missed
		})
		if !missesWrites {
			n = d.mutableNode(n)
			n.Unreachable = false
			n.RecoveredIndex = d.index
		}
	}
}
