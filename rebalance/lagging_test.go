package rebalance

import (
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// makeLag makes all in-sync followers on a node lagging.
func (sim *simCluster) makeLag(node string) {
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(node); r != nil && r.State == topology.ReplicaInSync && node != p.Primary {
			sim.apply(fsm.MarkLagging{
				Partition: p.Index, Epoch: p.Epoch, Node: node, LogSession: r.LogSession(), Transient: true,
			})
		}
	}
}

// readmitLagging returns all lagging replicas to their in-sync sets.
func (sim *simCluster) readmitLagging() {
	for _, p := range sim.topo.Partitions {
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaLagging {
				sim.apply(fsm.MarkReplica{
					Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.LogSession(), InSync: true,
				})
			}
		}
	}
}
