package hooks

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

var reportedRoles = []topology.Role{
	topology.RolePrimary, topology.RoleRevoked, topology.RoleReplica, topology.RoleLearner,
}

// slowHook is how long each role may wait for its hooks before that is a problem.
var slowHook = map[topology.Role]time.Duration{
	topology.RolePrimary: 3500 * time.Millisecond,
	topology.RoleRevoked: 3500 * time.Millisecond, // A handover waits up to 3 s for writes.
	topology.RoleReplica: 30 * time.Second,        // No call waits for it, and it may copy from the new primary.
}

// refusalReportTime is how long Problems reports an excused refusal. Its alert fires after ten minutes.
const refusalReportTime = 15 * time.Minute

// recordFailure notes that the hooks have failed for the current assignment.
//
// The cluster aborts a handover whose revocation fails, and may try again. A broken store thus alternates between
// two roles. All of that counts against the promotion, so that the report lasts.
func (progress *delivery) recordFailure(errorText string, canceled bool) {
	if progress.current.Role == topology.RoleOut && progress.failedRole == topology.RoleLearner {
		return // The report of the copy must last between its turns.
	}
	progress.calls.IsCopy = progress.current.Role == topology.RoleLearner && !canceled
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

// watchRevocation acknowledges a revocation in place of a hook that hangs. The commit gives the role to another
// replica, and thereby cancels the hook. The partition's worker cannot do this, because a hook may ignore its context.
func (d *Dispatcher) watchRevocation(index int, revocation topology.Assignment) {
	for wakeup.Sleep(d.ctx, ackResendInterval) {
		d.mu.Lock()
		isCurrent, isOverdue := d.deliveries[index].assigned == revocation, d.isRevocationOverdue(index)
		d.mu.Unlock()
		if !isCurrent {
			return
		}
		if isOverdue {
			d.config.Logger.Warn("handover continues without a hook that is late: check the store, "+
				"or raise Failover.RoleChangeTimeout", "partition", topology.PartitionID(index))
			d.runJob(d.ctx, job{partition: index, assignment: revocation, ack: fsm.AckRevoked})
		}
	}
}

// isRevocationOverdue reports whether a role that must move has waited long enough for one call. A store that is known
// to be broken gets little time. For hooks that return errors, see skipsRevocation. The caller must hold d.mu.
func (d *Dispatcher) isRevocationOverdue(index int) bool {
	progress, self := d.deliveries[index], d.topology.Node(d.config.NodeID)
	limit := d.config.RoleChangeTimeout
	if self.Impairment == topology.ImpairmentStoreDown ||
		(self.Suspension.Reason == topology.SuspendedHook && self.Suspension.Covers(index)) {
		limit = min(limit, slowHook[topology.RoleRevoked])
	}
	// A hook may be waiting to send acknowledged changes, which the successor is known to lack.
	if self.CanServe() && self.FailsToReplicate() {
		return false
	}
	hasRefused := progress.current == progress.assigned && progress.attempts > 1
	return progress.state == stateRunning && !hasRefused && time.Since(progress.assignedAt) >= limit &&
		fsm.MustHandOver(d.topology, d.topology.Partitions[index], self)
}

// Problems returns one problem for each role whose hooks keep failing or are late, and one for each with slow hooks.
// A copy may take hours, so it is never late. It is slow if it waits for a goroutine, which may never end.
func (d *Dispatcher) Problems() (problems []topology.ServiceProblem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	unsettled := make(map[int]*delivery) // Of thousands of partitions, usually none can have a problem.
	for index, p := range d.deliveries {
		if p.failedRole != "" || !p.refusedAt.IsZero() || !p.pendingSince.IsZero() || p.background.seen != "" {
			unsettled[index] = p
		}
	}
	for _, role := range reportedRoles {
		runs := make(map[int]*failures.Run)
		var slow, late, refused []int
		for index, progress := range unsettled {
			if progress.failedRole == role {
				runs[index] = &progress.calls
			}
			if role == topology.RoleRevoked && now.Sub(progress.refusedAt) < refusalReportTime {
				refused = append(refused, index)
			}
			isPending := !progress.pendingSince.IsZero() && progress.assigned.Role == role
			switch {
			case role == topology.RoleLearner:
				copying := progress.background
				if progress.current.Role == role && copying.seen != "" && now.Sub(copying.startedAt) >= longCopy {
					slow = append(slow, index)
				}
			case !isPending || progress.calls.IsFailing(now) || len(d.transitionHooks) == 0:
			case role != topology.RoleReplica && now.Sub(progress.assignedAt) >= d.config.RoleChangeTimeout:
				late = append(late, index)
			case now.Sub(progress.pendingSince) >= slowHook[role]:
				slow = append(slow, index)
			}
		}
		problem, isFailing := failures.JobProblem(now, d.config.NodeID, topology.HookFor(role), runs)
		if !isFailing && len(late) > 0 {
			problem.Partition, problem.Failures = slices.Min(late), uint64(len(late))
			problem.Error = fmt.Sprintf("no success within %v (Failover.RoleChangeTimeout)", d.config.RoleChangeTimeout)
		}
		problem.Partitions += len(late)
		if problem.Partitions == 0 && len(refused) > 0 {
			problem.Partition, problem.Partitions = slices.Min(refused), len(refused)
			problem.Failures, problem.Error = uint64(len(refused)), revocation.ErrRefused.Error()
		}
		if problem.Partitions > 0 {
			problem.Kind = topology.ProblemHookFailing
			problems = append(problems, problem)
		}
		if len(slow) > 0 {
			problems = append(problems, topology.ServiceProblem{
				Kind: topology.ProblemHookSlow, Node: d.config.NodeID, Workload: topology.HookFor(role),
				Partition: slices.Min(slow), Partitions: len(slow),
				Error: failures.PrintableError(d.deliveries[slices.Min(slow)].background.seen),
			})
		}
	}
	return problems
}

// maxUnfinished is the maximum length of HookStats.Unfinished.
const maxUnfinished = 10

// unfinishedHooks returns the value of HookStats.Unfinished. The caller must hold d.mu.
func (d *Dispatcher) unfinishedHooks() []fsm.UnfinishedHook {
	var failed, running []fsm.UnfinishedHook
	now := time.Now()
	for index, progress := range d.deliveries {
		hasBegun, copyFails := !progress.pendingSince.IsZero() && progress.attempts > 0, !progress.copySince.IsZero()
		if (!hasBegun && !copyFails) || len(d.transitionHooks)+len(d.changeHooks) == 0 {
			continue
		}
		hook := fsm.UnfinishedHook{
			Partition: topology.PartitionID(index), Role: string(progress.current.Role), Attempts: progress.attempts,
			Running: hasBegun && progress.state == stateRunning, Failed: progress.failedRole != "",
			Seconds: now.Sub(progress.pendingSince).Seconds(),
		}
		// Between the turns of a failing copy, the role is out, and delivering that resets the other fields.
		if copyFails && (!hasBegun || progress.current.Role == topology.RoleLearner) {
			hook.Role, hook.Failed = string(topology.RoleLearner), true
			hook.Attempts, hook.Seconds = progress.failedCopies, now.Sub(progress.copySince).Seconds()
			if hook.Running && progress.copyError == "" {
				hook.Attempts++
			}
		}
		if hook.Failed {
			failed = append(failed, hook)
		} else if hook.Running {
			running = append(running, hook)
		}
	}
	oldestFirst := func(a, b fsm.UnfinishedHook) int {
		return cmp.Or(cmp.Compare(b.Seconds, a.Seconds), cmp.Compare(a.Partition, b.Partition))
	}
	slices.SortFunc(failed, oldestFirst)
	slices.SortFunc(running, oldestFirst)
	all := slices.Concat(failed, running)
	return all[:min(len(all), maxUnfinished)]
}
