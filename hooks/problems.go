package hooks

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/workload/failures"
)

// slowHook is how long each role may wait for its hooks before that is a problem.
var slowHook = map[topology.Role]time.Duration{
	topology.RolePrimary: 3500 * time.Millisecond,
	topology.RoleRevoked: 3500 * time.Millisecond, // A handover waits up to 3 s for writes.
	topology.RoleReplica: 30 * time.Second,        // No call waits for it, and it may copy from the new primary.
}

// recordFailure notes that the hooks have failed for the current assignment.
//
// The cluster aborts a handover whose revocation fails, and soon tries again. A broken store thus alternates between
// two roles. All of that counts against the promotion, so that the report lasts.
func (progress *delivery) recordFailure(errorText string) {
	progress.calls.Fail(time.Now(), errorText)
	if progress.failedRole != topology.RolePrimary || progress.current.Role != topology.RoleRevoked {
		progress.failedRole = progress.current.Role
	}
}

// skipsRevocation reports whether a primary gives up its role without the consent of its hooks, which a broken store
// would never give. As in a failover, the fencing token keeps late writes out. The caller must hold d.mu.
func (d *Dispatcher) skipsRevocation(index int, progress *delivery) bool {
	self := d.topology.Node(d.config.NodeID)
	keepsFailing := progress.attempts > 0 &&
		(self.Suspension.Reason == topology.SuspendedHook || progress.calls.IsFailing(time.Now()))
	isBroken := self.Impairment == topology.ImpairmentStoreDown || (keepsFailing && self.Suspension.Covers(index))
	return progress.current.Role == topology.RoleRevoked && isBroken
}

// Problems returns one problem for each role whose hooks keep failing, and one for each role whose hooks are slow.
// It covers the in-sync replicas. A copy may take hours, and one that keeps failing is abandoned.
func (d *Dispatcher) Problems() (problems []topology.ServiceProblem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	for _, role := range []topology.Role{topology.RolePrimary, topology.RoleRevoked, topology.RoleReplica} {
		runs := make(map[int]*failures.Run)
		var slow []int
		for index, progress := range d.deliveries {
			if progress.failedRole == role {
				runs[index] = &progress.calls
			}
			isLate := !progress.pendingSince.IsZero() && now.Sub(progress.pendingSince) >= slowHook[role]
			if isLate && !progress.calls.IsFailing(now) &&
				d.latestAssignment(d.topology.Partitions[index]).Role == role {
				slow = append(slow, index)
			}
		}
		if problem, isFailing := failures.JobProblem(now, d.config.NodeID, topology.HookFor(role), runs); isFailing {
			problem.Kind = topology.ProblemHookFailing
			problems = append(problems, problem)
		}
		if len(slow) > 0 && len(d.transitionHooks) > 0 {
			problems = append(problems, topology.ServiceProblem{
				Kind: topology.ProblemHookSlow, Node: d.config.NodeID, Workload: topology.HookFor(role),
				Partition: slices.Min(slow), Partitions: len(slow),
			})
		}
	}
	return problems
}
