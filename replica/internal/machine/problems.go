package machine

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// Problems explains the damage that the monitor reports. It returns one problem for each machine that has damaged
// replicas on this node, with the cause in the first of them. The result is sorted by name.
func (m *Manager) Problems() (problems []topology.ServiceProblem) {
	t := m.host.Topology()
	for _, g := range *m.registry.Load() {
		problem := topology.ServiceProblem{
			Kind: topology.ServiceMachineStopped, Node: m.host.ID(), Machine: g.record.Name,
		}
		for _, partition := range slices.Sorted(maps.Keys(g.replicas)) {
			if partition >= len(t.Partitions) {
				continue // The engine has split before the node has published the topology.
			}
			r, p := g.replicas[partition], t.Partitions[partition]
			if own := p.Replica(problem.Node); own == nil || r.health(p, own) != server.MachinesDamaged {
				continue
			}
			if problem.Partitions == 0 {
				cause := r.causeOfDamage()
				problem.Partition, problem.Command, problem.Error = partition, cause.index, cause.text
			}
			problem.Partitions++
		}
		if problem.Partitions > 0 {
			problems = append(problems, problem)
		}
	}
	slices.SortFunc(problems, func(a, b topology.ServiceProblem) int { return cmp.Compare(a.Machine, b.Machine) })
	return problems
}

// causeOfDamage returns why a replica is damaged. It is empty if the replica has just recovered.
func (r *replica) causeOfDamage() fault {
	r.mu.Lock()
	f, phase, copyProblem, parent := r.faultLocked(), r.phase, r.copyProblem, r.awaitedParent
	r.mu.Unlock()
	switch {
	case f != nil:
		return *f
	case phase == PhaseCopying:
		return fault{text: "its directory does not fit its log: " + cmp.Or(copyProblem, "it is copying a snapshot")}
	case parent != nil:
		return fault{text: "it waits for the split of " + topology.PartitionID(parent.partition) + ": " +
			parent.causeOfDamage().text}
	}
	return fault{}
}
