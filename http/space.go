package http

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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
	s.send(prometheus.GaugeValue, "disk_assigned_bytes", "Total size of the replicas that are assigned to this node.",
		float64(t.DiskUsage()[self.ID]), labels, values)
}

// watermarkEntries describes the nodes that have crossed their high watermark between two topologies.
func watermarkEntries(before, after *topology.Topology) []timelineEntry {
	var out []timelineEntry
	usageBefore, usageAfter := before.DiskUsage(), after.DiskUsage()
	for _, n := range after.Nodes {
		old := before.Node(n.ID)
		wasAbove := old != nil && usageBefore.Room(old, topology.WatermarkHigh) < 0
		isAbove := usageAfter.Room(n, topology.WatermarkHigh) < 0
		switch {
		case isAbove && !wasAbove:
			out = append(out, timelineEntry{subject: n.ID, verb: "is above its high disk watermark", Severity: "bad"})
		case wasAbove && !isAbove:
			out = append(out, timelineEntry{subject: n.ID, verb: "is below its high disk watermark", Severity: "good"})
		}
	}
	return out
}
