package topology

// ReplicaEvent is something that happens to a replica. See [Replica.Next].
type ReplicaEvent uint8

const (
	// EventCaughtUp makes a learner or a lagging replica in-sync, because it has every acknowledged write.
	EventCaughtUp ReplicaEvent = iota + 1
	// EventTakenOut makes a replica wait for a copy, without receiving writes.
	EventTakenOut
	// EventCopyStarted makes a replica that is out a learner, in a new session.
	EventCopyStarted
	// EventEvicted makes a replica with a complete copy lagging, because the primary's tables no longer wait for it.
	EventEvicted
	// EventTargetEvicted is EventEvicted for the target of a move. It stays a learner, so that CopyTimeout applies.
	EventTargetEvicted
	// EventRestarted makes a replica copy the partition again in a new session, because it may have a gap.
	EventRestarted
	// EventReplaced starts a replica's leaving, because its move has finished.
	EventReplaced
	// EventElected makes the winner of an election in-sync, whatever it was before.
	EventElected
	// EventReadmitted makes a replica that is out in-sync, in a new session, because it has missed no write.
	EventReadmitted

	// EventInterrupted voids the acknowledgements in flight, for example because the replica's node has failed.
	// An in-sync replica stays in-sync: it misses nothing until another replica accepts a write.
	EventInterrupted
	// EventNodeReturned means that the replica's node has registered again, with its data.
	EventNodeReturned
	// EventNodeReturnedUnverified is EventNodeReturned for an own store that may have lost its last writes.
	EventNodeReturnedUnverified
	// EventNodeReturnedEmpty means that the replica's node has registered again, and was or is volatile.
	EventNodeReturnedEmpty
	// EventStoreEmptied means that the replica's node has registered again without the data of the application's own
	// store. The event says nothing about its tables.
	EventStoreEmptied

	// EventDamageFound means that the node has found unreadable or wrong data in a replica without known damage.
	EventDamageFound
	// EventRepaired means that the node has repaired all damage.
	EventRepaired
	// EventDiscardAllowed means that an operator has accepted the loss of an in-sync replica's damaged keys.
	EventDiscardAllowed
	// EventStoreReplaced means that the node replaces a table store that it cannot open by an empty one.
	EventStoreReplaced
)

// Allows reports whether the event can happen to the replica in its current state.
func (r *Replica) Allows(event ReplicaEvent) bool {
	switch event {
	case EventCaughtUp:
		return r.CatchingUp()
	case EventCopyStarted:
		return r.State == ReplicaOut
	case EventReadmitted:
		return r.State == ReplicaOut && r.UpToDate
	case EventTargetEvicted:
		return r.State == ReplicaLearner
	case EventEvicted, EventTakenOut:
		return r.TakesWrites()
	case EventReplaced:
		return r.State != ReplicaLeaving
	case EventNodeReturned, EventNodeReturnedUnverified, EventNodeReturnedEmpty, EventStoreEmptied:
		return r.State != ReplicaLagging // The failure of its node has made it a learner.
	case EventDamageFound:
		return !r.HasBadData()
	case EventRepaired:
		return r.HasBadData()
	case EventDiscardAllowed:
		return r.State == ReplicaInSync && r.Integrity == IntegrityDamaged
	case EventStoreReplaced:
		return r.Integrity != IntegrityRebuilding
	case EventRestarted, EventElected, EventInterrupted:
		return true
	}
	return false
}

// Next returns the replica after an event at the given Raft index. It is the only function that changes State,
// Integrity, Session and EvictedAt. If the replica does not allow the event, Next returns r and false.
// If r passes [Replica.Validate], so does the result.
func (r Replica) Next(event ReplicaEvent, index uint64) (Replica, bool) {
	if !r.Allows(event) {
		return r, false
	}
	switch event {
	case EventCaughtUp:
		r.enter(ReplicaInSync)
	case EventTakenOut:
		r.enter(ReplicaOut)
		r.Session, r.EvictedAt = index, 0
	case EventEvicted:
		r.enter(ReplicaLagging)
		r.EvictedAt = index
	case EventTargetEvicted:
		r.EvictedAt = index
	case EventRestarted, EventCopyStarted:
		r.restart(index)
	case EventReplaced:
		r.enter(ReplicaLeaving)
		r.Session, r.Problem, r.Pin = index, "", PinNone
	case EventElected:
		if r.State != ReplicaInSync {
			r.restart(index)
			r.enter(ReplicaInSync)
		}
		r.Unverified = false
	case EventReadmitted:
		r.restart(index)
		r.enter(ReplicaInSync)
		r.Readmitted = true
	case EventInterrupted:
		r.interrupt(index)
	case EventNodeReturned:
		r.rejoin(index)
	case EventNodeReturnedUnverified:
		r.rejoin(index)
		r.Unverified = true
	case EventNodeReturnedEmpty:
		r.Integrity = r.Integrity.withoutDamage()
		r.rejoinEmpty(index)
	case EventStoreEmptied:
		r.Emptied = true
		r.rejoinEmpty(index)
	case EventDamageFound:
		// The primary may have removed the replica before this report. Damage does not make a node unreachable.
		r.Integrity, r.Missed = r.Integrity.withDamage(), false
	case EventRepaired:
		r.Integrity = r.Integrity.withoutDamage()
	case EventDiscardAllowed:
		r.Integrity = IntegrityDiscarding
	case EventStoreReplaced:
		r = Replica{
			Node: r.Node, State: ReplicaLearner, Integrity: IntegrityRebuilding, Pin: r.Pin, Session: index,
			Emptied: r.Emptied,
		}
	}
	return r, true
}

// enter sets the state, and clears what cannot be true in it.
func (r *Replica) enter(state ReplicaState) {
	r.State, r.HookReturned, r.Readmitted = state, false, false
	if state == ReplicaInSync || state == ReplicaLagging { // The copy is complete.
		r.Integrity, r.Partial, r.Problem = r.Integrity.afterCopy(), false, ""
		r.Emptied = false
	}
	if state == ReplicaInSync {
		r.Missed, r.UpToDate, r.Unverified = false, false, false
	} else if r.Discarding() {
		r.Integrity = IntegrityDamaged
	}
	if !r.CatchingUp() {
		r.FallingBehind = false
	}
}

// restart makes r a learner in a new session. It still lacks a write that it has missed, unless it was leaving.
func (r *Replica) restart(index uint64) {
	r.Missed = r.Missed && r.State != ReplicaLeaving
	r.enter(ReplicaLearner)
	r.Session, r.EvictedAt, r.FallingBehind = index, 0, false
	r.ClearPositions()
}

// interrupt starts a new session, unless r is in-sync.
func (r *Replica) interrupt(index uint64) {
	switch r.State {
	case ReplicaInSync:
	case ReplicaLagging: // It has a gap from now on, because it misses the writes to the application's own storage.
		r.restart(index)
	default:
		r.Session, r.HookReturned = index, false
	}
}

// rejoin gives the replica to a new registration of its node. That process retries a failed copy, reports its own
// position, and has not missed a write yet.
func (r *Replica) rejoin(index uint64) {
	if r.State == ReplicaOut {
		r.restart(index)
	}
	r.interrupt(index)
	r.Missed, r.Problem = false, ""
	r.ClearPositions()
}

// rejoinEmpty is rejoin for a replica that has lost data, and so cannot stay in-sync.
func (r *Replica) rejoinEmpty(index uint64) {
	if r.State == ReplicaInSync {
		r.restart(index)
	}
	r.rejoin(index)
}

// ClearPositions forgets what the replica has reported to an election.
func (r *Replica) ClearPositions() { r.Position, r.Committed = Position{}, Position{} }

func (i Integrity) withDamage() Integrity {
	if i == IntegrityRebuilding {
		return IntegrityRebuildDamaged
	}
	return IntegrityDamaged
}

func (i Integrity) withoutDamage() Integrity {
	if i == IntegrityRebuilding || i == IntegrityRebuildDamaged {
		return IntegrityRebuilding
	}
	return IntegritySound
}

// afterCopy ends a rebuild. A complete copy does not repair damage, because it may only have extended the log.
func (i Integrity) afterCopy() Integrity {
	switch i {
	case IntegrityRebuilding:
		return IntegritySound
	case IntegrityRebuildDamaged:
		return IntegrityDamaged
	default:
		return i
	}
}
