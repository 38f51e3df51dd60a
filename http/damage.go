package http

import (
	"math"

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

// damageEntries describes the damage that nodes have found and repaired between two topologies. It uses the nodes'
// counters, because the history can skip every version in which a replica was damaged.
func damageEntries(before, after *topology.Topology) []timelineEntry {
	var out []timelineEntry
	for _, n := range after.Nodes {
		old := before.Node(n.ID)
		if old == nil || old.UUID != n.UUID {
			old = &topology.Node{}
		}
		add := func(subject, verb, severity string, count uint64) {
			replicas := int(min(count, math.MaxInt32))
			out = append(out, timelineEntry{
				subject: subject, verb: verb + " on " + n.ID, Severity: severity, events: replicas,
			})
		}
		if n.DamageFound > old.DamageFound {
			add(damagedOnlyIn(after, before, n.ID), "had damaged data", "bad", n.DamageFound-old.DamageFound)
		}
		if n.Rollbacks > old.Rollbacks {
			add("a replica", "returned without acknowledged writes", "bad", n.Rollbacks-old.Rollbacks)
		}
		if n.DamageRepaired > old.DamageRepaired {
			add(damagedOnlyIn(before, after, n.ID), "finished a repair", "good", n.DamageRepaired-old.DamageRepaired)
		}
	}
	return out
}

// damagedOnlyIn names a partition whose replica on the node is damaged in t, but not in other.
func damagedOnlyIn(t, other *topology.Topology, nodeID string) string {
	for _, c := range topology.Diff(other, t) {
		if c.Before == nil {
			continue
		}
		r, otherReplica := c.After.Replica(nodeID), c.Before.Replica(nodeID)
		if r != nil && otherReplica != nil && r.Damaged() && !otherReplica.Damaged() {
			return c.After.ID
		}
	}
	return "a partition"
}

// addDataProblems calls add if a partition has lost its last intact replica, if a mismatch has begun or ended, for
// each new rebuild, and for each copy that now falls behind.
func addDataProblems(oldPart, newPart *topology.Partition, add func(verb, why, from, to, severity string)) {
	if newPart.NoIntactReplica() && !oldPart.NoIntactReplica() {
		add("had no intact replica", "reads of damaged keys and calls of stopped state machines fail", "", "", "bad")
	}
	if newPart.Mismatch && !oldPart.Mismatch {
		add("had replicas that differ", "no majority agrees", "", "", "bad")
	}
	if oldPart.Mismatch && !newPart.Mismatch {
		add("had equal replicas again", "", "", "", "good")
	}
	for _, r := range newPart.Replicas {
		if old := oldPart.Replica(r.Node); r.Rebuilding() && old != nil && !old.Rebuilding() {
			add("began a rebuild", "the table store could not be opened", newPart.Primary, r.Node, "bad")
		}
		if old := oldPart.Replica(r.Node); r.FallingBehind && (old == nil || !old.FallingBehind) {
			add("fell behind while copying", "the writes are faster than the copy", newPart.Primary, r.Node, "bad")
		}
	}
}
