package rebalance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Replicas that are out
//
// Suppose that node-3 restarts with 16 replicas of the program's own store. They are all out, and the planner starts
// two copies at a time. If one fails, that replica is out again, and waits while the others copy. Its pauses double
// from 250 ms to 30 s. Once they add up to HealAfter, the planner stops counting on it, and heals the partition on
// another node. The time for copying and for waiting for a slot does not count, so a large store is never replaced
// for its size.
//
// Now suppose that a firewall blocks the store of node-3. Each learner there makes a write wait, so 16 separate
// retries would be costly. The replicas of a node that have missed a write therefore share one pause, which grows
// twice as fast, and a single copy then probes the store for all of them.

const (
	// minCopyPause and maxCopyPause bound the pause after a failure.
	minCopyPause = 250 * time.Millisecond
	maxCopyPause = 30 * time.Second
	// urgentCopyPause replaces maxCopyPause for a copy that writes are waiting for.
	urgentCopyPause = 5 * time.Second
	// probePeriod is how long after a shared pause a node gets only one copy, however soon that ends. A write usually
	// finds a store that is still faulty within that time.
	probePeriod = 3 * time.Second
)

// backoffKey identifies the replicas that share a backoff: one replica, allMissed or allFailed.
type backoffKey struct {
	node      Incarnation
	partition int
}

const (
	// allMissed stands for the replicas of a node that have missed a write.
	allMissed = -1
	// allFailed stands for its other replicas on which the planner no longer counts. They may never succeed, so their
	// retries must stay cheap however many they are.
	allFailed = -2
)

// backoffKeyOf returns the key of a replica whose factCopy or factOut is f.
func backoffKeyOf(f fact, r *topology.Replica) backoffKey {
	switch {
	case r.Missed:
		return backoffKey{f.Incarnation, allMissed}
	case r.CopyFailed():
		return backoffKey{f.Incarnation, allFailed}
	}
	return backoffKey{f.Incarnation, f.Partition}
}

// backoff is the latest pause in a series of failures. The zero value means that nothing has failed.
type backoff struct {
	start, pause time.Duration
	earlier      time.Duration // the sum of the pauses before this one
}

func (b backoff) end() time.Duration { return b.start + b.pause }

// backoffsIn returns the backoffs that recordBackoffs has stored in m.
func backoffsIn(m Memory) map[backoffKey]backoff {
	backoffs := make(map[backoffKey]backoff)
	for f, since := range m {
		if f.Kind != factBackoff {
			continue
		}
		factor := time.Duration(2)
		if f.Partition == allMissed {
			factor = 4
		}
		b := backoff{start: since, earlier: f.Duration}
		b.pause = min(minCopyPause+(factor-1)*b.earlier, maxCopyPause) // That is factor times the pause before.
		backoffs[backoffKey{f.Incarnation, f.Partition}] = b
	}
	return backoffs
}

// recordBackoffs adds a factBackoff to next for the replicas that have missed a write or failed a copy. Failures during
// a pause belong to it. A series ends with the report that the store is down, because another report will tell when to
// try again. It also ends when its replicas are in-sync, but not immediately: a slow store completes its copies, and
// fails the writes after them.
func recordBackoffs(before, next Memory, t *topology.Topology, now time.Duration) {
	sessions := make(map[backoffKey]uint64) // of the replicas that needed a copy before
	for f := range before {
		if f.Kind == factCopy || f.Kind == factOut {
			sessions[backoffKey{f.Incarnation, f.Partition}] = f.Session
		}
	}
	backoffs, isInUse := backoffsIn(before), make(map[backoffKey]bool)
	for _, kind := range []factKind{factCopy, factOut} {
		for f, node := range replicasWithFact(t, kind) {
			r := t.Partitions[f.Partition].Replica(node)
			key, own := backoffKeyOf(f, r), backoffKey{f.Incarnation, f.Partition}
			if key.partition == allFailed && backoffs[own].pause > backoffs[key].pause {
				backoffs[key] = backoffs[own] // The series continues.
			}
			isInUse[key] = true
			session, neededCopy := sessions[own]
			hasFailed := kind == factOut && session != f.Session && (neededCopy || r.Missed || r.CopyFailed())
			if last := backoffs[key]; hasFailed && now >= last.end() {
				backoffs[key] = backoff{start: now, pause: minCopyPause, earlier: last.earlier + last.pause}
			}
		}
	}
	for key, b := range backoffs {
		_, wasStoreDown := before[fact{Kind: factStoreDown, Incarnation: key.node}]
		mayRelapse := key.partition == allMissed && now < b.end()+b.pause+probePeriod
		if !wasStoreDown && (isInUse[key] || mayRelapse) {
			f := fact{Kind: factBackoff, Incarnation: key.node, Partition: key.partition, Duration: b.earlier}
			next[f] = b.start
		}
	}
}

func storeDownFact(n *topology.Node) fact { return fact{Kind: factStoreDown, Incarnation: n.Process()} }

// planCopyFailures stops counting on the replicas that should be replaced: those whose copy exceeds CopyTimeout, and
// those whose store has been down, or whose copies have failed, for HealAfter.
func planCopyFailures(in *Input, out *Output) (cmds []fsm.Command) {
	t := in.Topology
	fail := func(f fact, node, format string, limit time.Duration) {
		cmds = append(cmds, fsm.Ack{
			Partition: f.Partition, Node: node, Incarnation: f.Incarnation.Number, Session: f.Session,
			Step: fsm.AckFailed, Detail: fmt.Sprintf(format, limit),
		})
	}
	for f, node := range replicasWithFact(t, factCopy) {
		if in.hasHeldFor(f, in.Settings.CopyTimeout, out) {
			fail(f, node, "the copy did not finish within %v (CopyTimeout)", in.Settings.CopyTimeout)
		}
	}
	backoffs, limit := backoffsIn(in.Memory), in.Settings.HealAfter
	if limit < 0 { // Even without healing, a move must end, and health must show the failure.
		limit = topology.Settings{}.WithDefaults().HealAfter
	}
	for f, node := range replicasWithFact(t, factOut) {
		p := t.Partitions[f.Partition]
		b := backoffs[backoffKeyOf(f, p.Replica(node))]
		switch n := t.Node(node); {
		case p.Replica(node).CopyFailed():
		case !n.CanServe() && in.hasHeldFor(storeDownFact(n), limit, out):
			fail(f, node, "its store has been down for %v (HealAfter)", limit)
		case b.earlier+b.pause >= limit && in.hasReached(b.start+limit-b.earlier, out):
			fail(f, node, "it has failed its copies or missed writes for %v (HealAfter): see the logs", limit)
		}
	}
	return cmds
}

func isMoveTarget(p *topology.Partition, nodeID string) bool {
	return p.Move != nil && p.Move.To == nodeID
}

// hasReached is like hasHeldFor, for a time on the clock of Input.Now.
func (in *Input) hasReached(deadline time.Duration, out *Output) bool {
	out.replanAfter(deadline - in.Now)
	return in.Now >= deadline
}

// waitingCopy is a replica that is out, and whose pause is over.
type waitingCopy struct {
	partition *topology.Partition
	replica   *topology.Replica
	isUrgent  bool // writes are waiting for it
	isProbe   bool
}

// dueCopies returns the replicas that only wait for a slot, in the order of sortByTurn.
func dueCopies(in *Input, out *Output) (due []waitingCopy) {
	t, backoffs := in.Topology, backoffsIn(in.Memory)
	holdsRetries := t.Pause != nil && t.Pause.Reason == topology.PauseOperator
	for f, node := range replicasWithFact(t, factOut) {
		p := t.Partitions[f.Partition]
		r, isUrgent := p.Replica(node), refusesWrites(t, p)
		isHeld := holdsRetries && r.CopyFailed() && !isUrgent
		if isHeld || !t.Node(node).CanServe() || !t.Node(p.Primary).CanServe() {
			continue
		}
		if r.UpToDate && t.Node(node).HasOwnStore() && !in.hasHeldFor(f, positionTimeout, out) {
			continue // OnPosition may show that it needs no copy.
		}
		b, hasFailed := backoffs[backoffKeyOf(f, r)]
		if !hasFailed || in.hasReached(b.end(), out) || (isUrgent && in.hasHeldFor(f, urgentCopyPause, out)) {
			isProbe := r.Missed && b.earlier > 0 && !in.hasReached(b.end()+probePeriod, out)
			due = append(due, waitingCopy{partition: p, replica: r, isUrgent: isUrgent, isProbe: isProbe})
		}
	}
	sortByTurn(due)
	return due
}

// sortByTurn sorts replicas by when they went out. For those that have missed a write, the latest failure between the
// same two nodes counts. They share a pause, so each replica behind a bad link would otherwise cost the others one.
func sortByTurn(due []waitingCopy) {
	type link struct{ primary, follower string }
	linkOf := func(c waitingCopy) link { return link{c.partition.Primary, c.replica.Node} }
	lastFailure := make(map[link]uint64)
	for _, c := range due {
		lastFailure[linkOf(c)] = max(lastFailure[linkOf(c)], c.replica.Session)
	}
	turn := func(c waitingCopy) uint64 {
		if c.replica.Missed {
			return lastFailure[linkOf(c)]
		}
		return c.replica.Session
	}
	slices.SortStableFunc(due, func(a, b waitingCopy) int {
		return cmp.Or(cmp.Compare(turn(a), turn(b)), cmp.Compare(a.replica.Session, b.replica.Session))
	})
}

// probedNodes returns the nodes that have begun a copy since their last replica went out. That copy may have ended.
func probedNodes(t *topology.Topology) map[string]bool {
	probed, newest := make(map[string]bool), make(map[string]uint64)
	for _, p := range t.Partitions {
		for _, r := range p.Replicas {
			if r.Session > newest[r.Node] {
				probed[r.Node], newest[r.Node] = r.State != topology.ReplicaOut, r.Session
			}
		}
	}
	return probed
}

// planCopyStarts starts the copies of replicas that are out, within the limits of their nodes.
//
// The copies that writes are waiting for go first. After a full restart, every partition thus gets its second replica
// before any gets its third. As in healUrgent, those do not wait for the moves of a rebalance. Their sender has often
// inherited every role, so its default limit rises to handoverSendLimit. One receiver that hangs then cannot keep the
// others waiting.
func planCopyStarts(in *Input, out *Output) (cmds []fsm.Command) {
	t, due := in.Topology, dueCopies(in, out)
	if len(due) == 0 {
		return nil
	}
	probed := probedNodes(t)
	all, optional := newCopyCounts(), newCopyCounts()
	hasLearner := make(map[int]bool)
	for f, node := range replicasWithFact(t, factCopy) {
		p := t.Partitions[f.Partition]
		if p.Replica(node).Damaged() {
			continue // It stays a learner until its repair.
		}
		hasLearner[p.Index] = true
		all.add(p, node)
		if isMoveTarget(p, node) && !t.LacksMinimum(p) {
			optional.add(p, node)
		}
	}
	tryStart := func(c waitingCopy) bool {
		p, node, limits := c.partition, c.replica.Node, in.limits
		if !c.replica.CopyFailed() {
			limits = limits.forReturningNodes()
		}
		receiveLimit, sendLimit := limits.forNode(t.Node(node)), limits.forNode(t.Node(p.Primary))
		if c.isUrgent {
			receiveLimit += optional.byTarget[node]
			sendLimit += optional.bySource[p.Primary]
		}
		if c.isUrgent && limits.isDefault() {
			sendLimit = handoverSendLimit(limits, t, p)
		}
		awaitsProbe := c.isProbe && !c.isUrgent && (probed[node] || all.byTarget[node] > 0)
		if awaitsProbe || all.byTarget[node] >= receiveLimit || all.bySource[p.Primary] >= sendLimit {
			return false
		}
		hasLearner[p.Index] = true
		all.add(p, node)
		cmds = append(cmds, fsm.ResetReplica{Partition: p.Index, Node: node})
		return true
	}
	for _, hasTurn := range []func(waitingCopy) bool{
		func(c waitingCopy) bool { return c.isUrgent && !hasLearner[c.partition.Index] },
		func(c waitingCopy) bool { return c.isUrgent },
		func(waitingCopy) bool { return true },
	} {
		var remaining []waitingCopy
		for _, c := range due {
			if !hasTurn(c) || !tryStart(c) {
				remaining = append(remaining, c)
			}
		}
		due = remaining
	}
	return cmds
}
