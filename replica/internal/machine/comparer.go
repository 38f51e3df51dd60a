package machine

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// maxComparePause is the longest pause between two comparisons that a replica needs. The pause grows, because a build
// whose results differ needs one again and again.
const maxComparePause = 5 * time.Minute

const referenceTimeout = 30 * time.Second

// comparer starts the comparisons that one replica needs.
type comparer struct {
	replica *replica
	// lacksReference means that no reference has computed a checksum for referenceTimeout after failingSince. The
	// pending state then does without one, because its build may be the fix. Only run uses failingSince.
	lacksReference atomic.Bool
	failingSince   time.Time
	// isRepairSource keeps a mark MachineStopped, so that no move deletes the states that a repair sets aside.
	isRepairSource atomic.Bool
	// comparedWith has the nodes of the last complete comparison. Only run uses it.
	comparedWith []string

	// replica.mu guards the rest.
	hashes verdict.Results
	// ownProblem is why the pending state has had no checksum although a reference had one, or "".
	ownProblem string
	// heldLog, unless it is nil, is the command after which a comparison needs the log.
	heldLog *uint64
	// wantedCheckpoint is a command for whose checkpoint a repair waits, or 0.
	wantedCheckpoint uint64
}

// run returns when the replica has ended.
func (c *comparer) run() {
	r, m := c.replica, c.replica.manager
	var attempts int
	var pauseEnd time.Time
	for r.machine.Checksums && wakeup.Sleep(r.ctx, monitorInterval) {
		if r.isAccepted() {
			_ = c.recordChecks((*verdict.Checks).Accept) // The next round tries again.
		}
		if c.dueNodes() == nil || time.Now().Before(pauseEnd) || m.comparing.Acquire(r.ctx, 1) != nil {
			continue
		}
		if err := c.compare(); err != nil && r.ctx.Err() == nil {
			m.logger.Warn("comparing a state machine failed, and the node tries again", r.logAttrs("error", err)...)
		}
		m.comparing.Release(1)
		if attempts++; c.dueNodes() == nil && time.Since(pauseEnd) > maxComparePause {
			attempts = 1
		}
		pauseEnd = time.Now().Add(wakeup.Backoff(attempts, comparePause, maxComparePause))
	}
}

// dueNodes returns the nodes of the comparison that the replica needs now, including its own, or nil.
func (c *comparer) dueNodes() []string {
	r, t := c.replica, c.replica.manager.host.Topology()
	r.mu.Lock()
	checks, isApplying := r.state.Checks, r.phase == PhaseApplying && r.hasCaughtUp && r.faultLocked() == nil
	r.mu.Unlock()
	isDoubted := checks.DoubtedAt != 0 && checks.Standing.Serves()
	isSettled := checks.Standing == verdict.Trusted && checks.ChecksumDiffers == "" && !isDoubted
	p := r.partitionIn(t)
	if isSettled || !isApplying || p.Primary == "" || isOut(p, r.manager.host.ID()) {
		return nil
	}
	nodes := append(comparableNodes(t, r.machine.record, r.partition), r.manager.host.ID())
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	// A node that has come or gone may change the last verdict.
	if checks.Standing == verdict.Pending || (len(nodes) > 1 && (isDoubted || !slices.Equal(nodes, c.comparedWith))) {
		return nodes
	}
	return nil
}

// isOut reports whether the node's replica of p waits for its turn to copy. It gets no log until then, so a comparison
// with it would only time out, and delay those that the copies before it need.
func isOut(p *topology.Partition, node string) bool {
	r := p.Replica(node)
	return r != nil && r.State == topology.ReplicaOut
}

// compare makes one attempt, if that is still due.
func (c *comparer) compare() error {
	r, self := c.replica, c.replica.manager.host.ID()
	nodes, reference := c.dueNodes(), ""
	if nodes != nil && r.durableState().Checks.Standing == verdict.Pending {
		if reference = c.surveyPeers().Reference; reference == "" {
			return c.reopen()
		}
		nodes = slices.Compact(slices.Sorted(slices.Values(append(nodes, reference))))
	}
	if checks := r.durableState().Checks; checks.Standing.IsOnTrial() && !checks.IsRollback {
		if peers := c.surveyPeers(); peers.HasBuildFailed && !peers.HasBuildDiffered && peers.Reference == "" {
			return r.runErrand(r.ctx, (*applier).refuseBuild) // The node with the saved checksum has started late.
		}
	}
	in := r.manager.inspect(r.ctx, r.machine.record, r.partition, nodes)
	defer in.close()
	if nodes == nil || c.dueNodes() == nil { // Another node has been faster.
		return nil
	}
	maps.DeleteFunc(in.answers, func(node string, answer verdict.Answer) bool { // A rollout waits for no slow node.
		return reference != "" && node != reference && node != self && (answer.IsBehind || answer.HasStopped)
	})
	started := time.Now()
	if in.compare(); in.err() == nil {
		c.comparedWith = nodes
	}
	own, other := in.answers[self], in.answers[reference]
	switch {
	case reference == "" || own.IsBusy || other.IsBusy:
	case other.Problem != "":
		if c.failingSince = cmp.Or(c.failingSince, started); time.Since(c.failingSince) >= referenceTimeout {
			c.lacksReference.Store(true)
			return c.reopen()
		}
	default:
		r.update(func() { c.ownProblem = own.Problem })
	}
	return in.err()
}

// reopen makes openUnderThisBuild find another way for a pending state.
func (c *comparer) reopen() error {
	return c.replica.runErrand(c.replica.ctx, func(*applier) error { return errReopen })
}

// faultLocked returns why the comparisons make the replica count as stopped, or nil. It keeps applying its log all the
// same, because an operator may choose its state.
func (c *comparer) faultLocked() *fault {
	switch r := c.replica; {
	case r.hasStandingLocked(verdict.Contradicted):
		return &fault{text: r.state.Checks.ChecksumDiffers, cause: errContradicted}
	case r.hasStandingLocked(verdict.Pending) && c.ownProblem != "":
		return &fault{text: "its new build cannot be compared: " + c.ownProblem}
	}
	return nil
}

// mustYield reports whether a pending replica needs the mark MachineStopped, because it cannot simply wait
// outside the in-sync set. With the mark it stores writes, but gives up the primary role, and replaces no replica.
func (c *comparer) mustYield(t *topology.Topology, p *topology.Partition, own *topology.Replica) bool {
	r := c.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	isNeeded := own.State != topology.ReplicaInSync && p.InSync() < t.MinInSyncReplicas(p)
	return r.hasStandingLocked(verdict.Pending) && (isNeeded || (own.Node == p.Primary && r.phase == PhaseApplying))
}

// describe returns the fields of an Answer that need no snapshot.
func (r *replica) describe() verdict.Answer {
	r.mu.Lock()
	defer r.mu.Unlock()
	answer := verdict.Answer{
		Node: r.manager.host.ID(), Index: r.applied, Checks: r.state.Checks, HasSavedChecksum: r.hasSavedChecksum,
		HasStopped: r.faultLocked() != nil || r.phase == PhaseCopying, HasCopied: r.copier.installed.Load() > 0,
		IsBehind: !r.hasCaughtUp || r.feed.lag() > time.Second,
	}
	if r.machine.Checksums {
		answer.ChecksumVersion = r.machine.ChecksumVersion
	}
	if r.fault != nil && errors.Is(r.fault.cause, errContradicted) && r.hasSavedChecksum && r.instance == nil {
		answer.Checks.Standing, answer.Checks.ChecksumDiffers = verdict.Contradicted, r.fault.text
	}
	return answer
}

// amendChecks durably changes what is known about the current state, if there is one.
func (a *applier) amendChecks(change func(*verdict.Checks)) error {
	if !a.hasState() {
		return nil
	}
	before := a.dir.Manifest().Checks
	checks := a.underThisBuild(before)
	if change(&checks); checks.Standing.Serves() && a.machine.isDeclared() {
		checks.ServedChecksumVersion = a.machine.ChecksumVersion
	}
	if checks == before {
		return nil
	}
	if checks.Differs() && !before.Differs() {
		a.manager.logger.Error("a state machine differs", a.logAttrs("error", checks.Difference())...)
		// A contradicted replica knows another that is right.
		if !a.machine.Syncs && a.dir.Manifest().Index != 0 && checks.Standing.Serves() {
			if err := a.setAside("it is the last save before a difference: " + checks.Difference()); err != nil {
				return err
			}
		}
	}
	return a.amendHeader(func(header *statedir.Header) { header.Checks = checks })
}

// recordChecks is amendChecks for any goroutine but the applier.
func (c *comparer) recordChecks(change func(*verdict.Checks)) (err error) {
	busy := c.replica.runErrand(c.replica.ctx, func(a *applier) error {
		err = a.amendChecks(change)
		return nil
	})
	return cmp.Or(busy, err)
}
