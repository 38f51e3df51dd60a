package lag

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// membershipRetryInterval is how long the primary waits before it repeats a MembershipChange.
const membershipRetryInterval = 500 * time.Millisecond

// MembershipChange asks the driver to commit its Command, which changes the state of a follower. The driver may drop
// it; the engine repeats it.
type MembershipChange struct {
	Partition      int
	Epoch, Session uint64
	Node           string
	// State is ReplicaInSync, ReplicaLagging, or ReplicaLearner for a replica that must copy everything again.
	State topology.ReplicaState
	// Transient marks a removal that must not count against the node; see isFaulty.
	Transient bool
}

// Command returns the command that makes the change, if its epoch and session are still current.
func (c MembershipChange) Command() fsm.Command {
	if c.State == topology.ReplicaLagging {
		return fsm.MarkLagging{
			Partition: c.Partition, Epoch: c.Epoch, Node: c.Node, LogSession: c.Session, Transient: c.Transient,
		}
	}
	return fsm.MarkReplica{
		Partition: c.Partition, Epoch: c.Epoch, Node: c.Node, Session: c.Session,
		InSync: c.State == topology.ReplicaInSync, Transient: c.Transient,
	}
}

func (g *Group) evictFollowers() {
	// Followers that block commits go first, because MinInSyncReplicas may not allow evicting all.
	for _, blocking := range []bool{true, false} {
		for _, f := range g.followers() {
			if f.isBlocking() == blocking && f.shouldEvict() {
				f.requestMembership(f.stateAfterEviction())
			}
		}
	}
}

// stateAfterEviction returns ReplicaLagging, unless the follower has lost entries that commits have waited for.
// The application's own storage on the same disk may then have lost writes too.
func (f *Follower) stateAfterEviction() topology.ReplicaState {
	if f.progress.InSync && f.progress.State == replog.NeedsSnapshot {
		return topology.ReplicaLearner
	}
	return topology.ReplicaLagging
}

// shouldEvict reports whether the primary should request the removal of a follower. A late follower leaves only this
// partition's in-sync set, and an impaired or faulty one leaves all. It stays if the partition needs it for
// MinInSyncReplicas, unless it blocks reads.
func (f *Follower) shouldEvict() bool {
	if !f.progress.Required {
		// The primary repeats a transient eviction when the node turns out to be faulty.
		r := f.recorded()
		return f.sample.stage == late && !r.Missed && !r.Damaged() && f.isFaulty()
	}
	// Commits cannot continue until the snapshot is installed, and it may wait for a commit.
	if f.progress.State == replog.NeedsSnapshot {
		return true
	}
	// A removal with an unknown outcome may still commit. The primary repeats it, and does not count on that follower.
	if f.sample.stage != late && !f.evicted && !f.isUnfit() {
		return false
	}
	if !f.progress.InSync {
		return f.isBlocking() || !f.group.needsReplica()
	}
	remaining := 1
	for _, other := range f.group.followers() {
		if other != f && other.progress.InSync && !other.evicted {
			remaining++
		}
	}
	// A partition cannot fail over without a follower, so the last one does not leave for a short pause.
	if remaining == 1 && f.node.record.lag < Timeout && !f.isBlocking() && !f.isImpaired() {
		return false
	}
	return remaining >= f.group.monitor.topology.MinInSyncReplicas() || f.blocksReads()
}

// isUnfit reports whether a follower should be out of the in-sync set even while it is not late.
func (f *Follower) isUnfit() bool {
	return f.isImpaired() || (f.isFaulty() && !f.isAwaited)
}

// keepsUp reports whether a follower's node is fast enough to enter an in-sync set.
func (f *Follower) keepsUp() bool {
	wasLate := f.node.record.isOnProbation(f.group.monitor.now()) || f.node.record.isAlwaysLate(f.group.monitor.now())
	return !f.isUnfit() && (!wasLate || f.isAwaited)
}

// PromoteIfReady adds a learner or a lagging replica to the in-sync set. It is the last step of a catch-up; see
// snapshot.go. A learner that has caught up on a slow node becomes lagging instead, because its copy is complete.
func (f *Follower) PromoteIfReady() {
	if f.progress.InSync || f.isEvicting() || f.progress.State != replog.Replicating || f.awaitsRepair() {
		return
	}
	if !f.progress.Required && (f.caughtUp || f.match == f.group.lastIndex()) {
		keepsUp := f.keepsUp()
		switch {
		case (keepsUp && !f.group.monitor.env.IsCongested(f.node.id)) || f.group.needsReplica():
			f.group.log.Require(f.progress)
			f.evicted = false
			f.restartSample()
		case !keepsUp && !f.lagging && !f.isAwaited:
			f.requestMembership(topology.ReplicaLagging)
		}
	}
	if f.group.log.CanPromote(f.progress) {
		f.requestMembership(topology.ReplicaInSync)
	}
}

// isEvicting reports whether the removal of a replica may be in flight.
func (f *Follower) isEvicting() bool { return f.evicted && f.group.monitor.now() < f.nextRequest }

func (f *Follower) requestMembership(state topology.ReplicaState) {
	inSync := state == topology.ReplicaInSync
	repeats := f.evicted != inSync
	if repeats && f.group.monitor.now() < f.nextRequest {
		return
	}
	f.evicted = !inSync
	f.nextRequest = f.group.monitor.now() + membershipRetryInterval
	change := MembershipChange{Partition: f.group.partition, Epoch: f.group.epoch, Node: f.node.id, State: state}
	r := f.recorded()
	change.Session = r.LogSession()
	if state == topology.ReplicaLearner {
		change.Session = r.Session
	}
	change.Transient = !inSync && !f.isImpaired() && !f.isFaulty()
	f.group.monitor.env.Request(change)
}
