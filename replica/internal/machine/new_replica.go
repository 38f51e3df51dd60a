package machine

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// New replicas
//
// Suppose that a partition moves from node-1 to node-4, whose build drops a field. Once node-4 is in-sync, node-1
// deletes the state that a rollback would need. So node-4 first compares its checksum with those of the others, without
// a vote of its own. If it differs, the primary does not let it join (package progress), and the move waits.
//
// A replica that has only restarted replaces no other, so it joins first and compares later (new_build.go).

// prefersCopy reports whether a replica without a state should wait for a snapshot, although its log is complete. This
// build may apply the old commands in another way. An in-sync replica does not wait, because calls may depend on it.
// It lacks a state if its machine was just created or restored.
func (r *replica) prefersCopy() bool {
	t := r.manager.host.Topology()
	return !r.isInSync(t) && r.savesElsewhere(t)
}

func (r *replica) isInSync(t *topology.Topology) bool {
	own := r.partitionIn(t).Replica(r.manager.host.ID())
	return own != nil && own.State == topology.ReplicaInSync
}

// run makes the comparisons that a replica starts by itself.
func (c *comparer) run() {
	r := c.replica
	if r.machine.Checksums {
		build := r.manager.config.Build()
		r.update(func() { c.build = build })
	}
	if c.compareWhileNew(); r.machine.Checksums {
		c.rereadState()
		c.compareNewBuild()
	}
}

// holdsBackLocked reports whether the replica has to be compared before it joins the in-sync set.
func (c *comparer) holdsBackLocked() bool {
	checks := c.replica.state.Checks
	return c.replica.machine.Checksums && checks.IsNew && !checks.Differs() && c.failures < compareAttempts &&
		(checks.Build == 0 || checks.Build != c.build)
}

// mayCompareLater reports whether the verdicts on other partitions have to do, because a stopping node waits for p.
func (m *machine) mayCompareLater(p *topology.Partition) bool {
	return p.Move != nil && p.Move.Reason == topology.ReasonStop && m.hasAgreed.Load() && !m.hasDiffered.Load()
}

// compareWhileNew returns when the replica has been in-sync, or has ended. It also compares the state from a repair.
func (c *comparer) compareWhileNew() {
	r := c.replica
	for wakeup.Sleep(r.ctx, monitorInterval) {
		t := r.manager.host.Topology()
		r.mu.Lock()
		state, isDue := r.state, c.holdsBackLocked() && r.phase == PhaseApplying && r.hasCaughtUp
		r.mu.Unlock()
		switch {
		case state.Partitions != 0 && !state.Checks.IsNew:
			return
		case state.Checks.IsNew && r.isInSync(t):
			_ = c.recordChecks(func(checks *statedir.Checks) { checks.IsNew = false }) // The next round tries again.
		case isDue && r.partition < len(t.Partitions):
			if err := c.compareWithoutVote(t); err != nil && r.ctx.Err() == nil {
				r.update(func() { c.failures++ })
				r.manager.logger.Warn("comparing a new replica of a state machine failed, and may be skipped",
					r.logAttrs("error", err)...)
				wakeup.Sleep(r.ctx, comparePause)
			}
		}
	}
}

// compareWithoutVote gives only this replica a verdict, or returns why it cannot.
func (c *comparer) compareWithoutVote(t *topology.Topology) error {
	r, self := c.replica, c.replica.manager.host.ID()
	nodes := comparableNodes(t, r.partition)
	if !slices.Contains(nodes, self) {
		nodes = append(nodes, self)
	}
	in := r.manager.inspect(r.ctx, r.machine.record, r.partition, nodes)
	defer in.close()
	maps.DeleteFunc(in.answers, func(node string, answer Answer) bool { return answer.Differs && node != self })
	in.computeChecksums()
	own, others := in.answers[self], maps.Clone(in.answers)
	delete(others, self)
	reference, _ := referenceNodes(others, t.Partitions[r.partition].Primary)
	if own.Problem != "" || len(reference) == 0 {
		return cmp.Or(in.err(), errors.New("all other replicas differ or are down"))
	}
	verdict := instruction{Kind: requestVerdict}
	if own.Sum != others[reference[0]].Sum {
		verdict.Difference = "its checksum is not that of " + reference[0] +
			", so this new replica joins only after a repair"
		r.machine.hasDiffered.Store(true)
	} else if own.Index != 0 {
		r.machine.hasAgreed.Store(true)
	}
	clear(in.answers) // The problems of other nodes no longer matter.
	in.instruct(verdict, self)
	return in.err()
}
