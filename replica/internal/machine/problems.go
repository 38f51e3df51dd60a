package machine

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// Problems explains why local replicas have stopped, refuse commands, or fail to save or to copy. It returns
// one problem for each machine and kind, with the cause in the first of its replicas. The result is sorted by name.
func (m *Manager) Problems() (problems []topology.ServiceProblem) {
	t := m.host.Topology()
	for _, g := range *m.registry.Load() {
		byKind := make(map[topology.ProblemKind]topology.ServiceProblem)
		count := func(problem topology.ServiceProblem) {
			problem = cmp.Or(byKind[problem.Kind], problem)
			problem.Partitions++
			byKind[problem.Kind] = problem
		}
		for _, partition := range slices.Sorted(maps.Keys(g.replicas)) {
			r := g.replicas[partition]
			if problem, exists := r.problem(r.partitionIn(t)); exists {
				count(problem)
			}
			if difference := r.describe().Checks.Difference(); difference != "" && partition < len(t.Partitions) {
				count(topology.ServiceProblem{
					Kind: topology.ProblemMachineDiffers, Node: m.host.ID(), Machine: g.record.Name,
					Partition: partition, Error: difference,
				})
			}
		}
		problems = slices.AppendSeq(problems, maps.Values(byKind))
	}
	if warnings := m.asideWarnings.Load(); warnings != nil {
		problems = append(problems, *warnings...)
	}
	slices.SortFunc(problems, func(a, b topology.ServiceProblem) int {
		return cmp.Or(cmp.Compare(a.Machine, b.Machine), cmp.Compare(a.Kind, b.Kind))
	})
	return problems
}

// problem returns what is wrong with the replica in its partition p, without the count of partitions.
func (r *replica) problem(p *topology.Partition) (problem topology.ServiceProblem, exists bool) {
	own := p.Replica(r.manager.host.ID())
	if own == nil {
		return problem, false
	}
	problem = topology.ServiceProblem{Node: own.Node, Machine: r.machine.record.Name, Partition: r.partition}
	health, cause := r.health(p, own)
	if health == server.MachinesDamaged {
		problem.Kind, problem.Command, problem.Error = topology.ProblemMachineStopped, cause.index, cause.text
		return problem, true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch isPrimary := r.leader.role != nil; {
	case r.phase == PhaseCopying && r.copier.failures.rounds >= conclusiveCopies:
		problem.Kind, problem.Error = topology.ProblemMachineCopyFailing, r.copier.failures.problem
		problem.Failures = r.copier.failures.rounds
	case isPrimary && r.phase == PhaseMigrating && time.Since(r.migratingSince) > migrationReportDelay:
		problem.Kind, problem.Error = topology.ProblemMachineBlocked, "it is migrating to a new version: wait for that"
	case isPrimary && r.hasStandingLocked(verdict.Pending):
		if time.Since(r.leader.role.since) > migrationReportDelay {
			problem.Kind, problem.Error = topology.ProblemMachineBlocked, "it "+awaitsComparison
		}
	case isPrimary && r.isBlockedLocked() && (r.instance == nil || r.feed.lag() > 3*accessTimeout):
		problem.Kind, problem.Error = topology.ProblemMachineBlocked, "it "+slowRead
	case isPrimary && r.log.isFullLocked():
		problem.Kind = topology.ProblemMachineBlocked
		problem.Error = "its log is full: " + explainLaggard(r.leader.role.tracker)
	case isPrimary && own.MachineStopped && health == server.MachinesUnproven:
		problem.Kind, problem.Error = topology.ProblemMachineBlocked, "it has not caught up since it stopped"
	case r.saver.failure != nil:
		problem.Kind, problem.Error = topology.ProblemMachineSaveFailing, r.saver.failure.text
	case isPrimary && time.Since(r.leader.overloadedAt) <= overloadTime &&
		r.leader.overloadedAt.Sub(r.leader.overloadedSince) >= overloadTime:
		problem.Kind, problem.Error = topology.ProblemMachineBlocked, "Apply is too slow, here or on a follower"
	}
	return problem, problem.Kind != ""
}
