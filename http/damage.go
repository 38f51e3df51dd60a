package http

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// collectDamage emits the cluster's history of losses, and this node's history of damage. Both survive a restart.
func (s scrape) collectDamage(t *topology.Topology) {
	losses := uint64(0)
	for _, p := range t.Partitions {
		losses += p.Losses
	}
	s.counter("data_losses_total", "Times that a partition resumed from a replica that may be missing "+
		"acknowledged writes. After a split, both halves count the earlier ones.", losses)
	self := t.Node(s.handler.node.ID())
	if self == nil {
		return
	}
	labels, values := []string{"node"}, []string{self.ID}
	s.send(prometheus.CounterValue, "damage_found_total", "Times that this node has reported a damaged replica.",
		float64(self.DamageFound), labels, values)
	s.send(prometheus.CounterValue, "damage_repaired_total", "Times that this node has repaired a damaged replica.",
		float64(self.DamageRepaired), labels, values)
}
