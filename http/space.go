package http

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// collectSpace emits the numbers on which the planner bases the disk watermarks of this node.
func (s scrape) collectSpace(t *topology.Topology) {
	self := t.Node(s.handler.node.ID())
	if self == nil {
		return
	}
	labels, values := []string{"node"}, []string{self.ID}
	s.send(prometheus.GaugeValue, "disk_capacity_bytes", "Total size of the replicas that this node can hold, or 0.",
		float64(self.CapacityBytes), labels, values)
	s.send(prometheus.GaugeValue, "disk_assigned_bytes", "Estimated size of the replicas assigned to this node.",
		float64(t.DiskUsage()[self.ID]), labels, values)
}
