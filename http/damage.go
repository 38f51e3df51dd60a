package http

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// collectDamage emits this node's history of damage.
func (s scrape) collectDamage(t *topology.Topology) {
	// The counters survive a restart. A zero before the node knows its record would look like a reset.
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
