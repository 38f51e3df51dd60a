package http

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
)

// describeDataProblems lists the problems of the stored data, each with its next step. It never returns nil.
func describeDataProblems(t *topology.Topology) []httpjson.DataProblem {
	out := []httpjson.DataProblem{}
	for _, problem := range t.DataProblems() {
		out = append(out, httpjson.DataProblem{DataProblem: problem, Text: problem.String()})
	}
	return out
}

// collectDamage emits the cluster's current data problems, and this node's history of damage.
func (s scrape) collectDamage(t *topology.Topology) {
	counts := make(map[topology.DataProblemKind]int)
	for _, kind := range topology.DataProblemKinds() {
		counts[kind] = 0
	}
	for _, problem := range t.DataProblems() {
		counts[problem.Kind] += len(problem.Partitions) + len(problem.Tables)
	}
	gauges(s, "data_problems", "Replicas, partitions or tables that have this kind of problem.", "kind", counts)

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
