package lag

// State is what the primary of a partition does with a follower.
type State uint8

const (
	// Learner is still copying the partition. Commits do not wait for it, and it is not timed.
	Learner State = iota
	// Lagging has a complete copy, and receives the log. Commits do not wait for it, but it is timed, so that it stays
	// out for as long as it is slow.
	Lagging
	// Joining is not in the in-sync set yet, but commits already wait for it.
	Joining
	// InSync is in the in-sync set.
	InSync
	// Leaving is a follower whose removal the primary has asked for. Commits still wait for it. The request may commit
	// at any time, so the primary no longer counts on the follower, and never takes the request back for one that is in
	// the set. If the request is lost and the follower has become needed, it stays Leaving until the partition can
	// spare it, and then leaves and joins again.
	Leaving
)

// String returns "learner", "lagging", "joining", "in-sync" or "leaving".
func (s State) String() string {
	return [...]string{"learner", "lagging", "joining", "in-sync", "leaving"}[s]
}

// Standing is the verdict on a follower's speed, from best to worst.
type Standing uint8

const (
	// Timely means that the follower may join.
	Timely Standing = iota
	// Suspect means that the follower neither joins nor leaves, so one that has left does not return too easily.
	Suspect
	// Unfit means that the follower leaves: it has missed its deadline, or its node is slow or has an impaired disk.
	Unfit
)

// Progress says how much of the log a follower has, from least to most.
type Progress uint8

const (
	// NeedsSnapshot means that the primary does not have the entries that the follower lacks.
	NeedsSnapshot Progress = iota
	// Stalled means that the follower lacks entries, and has stored none for a minute.
	Stalled
	// CatchingUp means that the follower has a backlog, or waits for a repair or for its state machines.
	CatchingUp
	// CaughtUp means that the follower has the whole log, or stores new entries within half of Timeout.
	CaughtUp
	// Complete means that commits wait for the follower, and that it has all committed entries.
	Complete
)

// Facts are the inputs of Next.
type Facts struct {
	// Recorded is the follower's state according to the topology: Learner, Lagging or InSync.
	Recorded State
	Standing Standing
	Progress Progress
	// Needed means that the partition cannot do without the follower, although it may be slow.
	Needed bool
	// Awaited means that a move or a drain cannot end until the follower is in-sync.
	Awaited bool
	// Congested means that new entries for the follower would wait behind the catch-up of other partitions.
	Congested bool
	// RemovalInFlight means that the primary has asked for the follower's removal within the last 500 ms.
	RemovalInFlight bool
}

// Request is a change that the primary asks the cluster for.
type Request uint8

const (
	// AskNothing leaves the topology as it is.
	AskNothing Request = iota
	// AskInSync adds the follower to the in-sync set.
	AskInSync
	// AskLagging records that the follower has a complete copy, and is out of the in-sync set.
	AskLagging
	// AskLearner makes the follower copy everything again, including the application's own storage.
	AskLearner
)

// Next returns the state that a follower changes to, and what the primary asks the cluster for. It is the only place
// where a state changes within a session. The caller repeats it with new facts until the state stays the same.
func Next(state State, facts Facts) (State, Request) {
	switch state {
	case Learner, Lagging:
		return nextOutside(state, facts)
	case Joining, InSync:
		return nextInside(state, facts)
	}
	return nextLeaving(facts)
}

// nextOutside is Next for a follower that commits do not wait for.
func nextOutside(state State, facts Facts) (State, Request) {
	switch {
	case facts.Recorded != state:
		return facts.Recorded, AskNothing
	case state == Lagging && facts.Progress == Stalled:
		// The planner replaces a learner that does not finish its copy.
		return Lagging, AskLearner
	case facts.Progress < CaughtUp || facts.RemovalInFlight:
		return state, AskNothing
	case facts.Needed || (facts.Standing == Timely && !facts.Congested):
		return Joining, AskNothing
	case state == Learner && facts.Standing != Timely && !facts.Awaited:
		// The copy is complete. A learner that stayed one would be replaced, only because its node is far away.
		return Learner, AskLagging
	}
	return state, AskNothing
}

// nextInside is Next for a follower that commits wait for, and that the primary counts on.
func nextInside(state State, facts Facts) (State, Request) {
	switch {
	case facts.Progress == NeedsSnapshot || (facts.Standing == Unfit && !facts.Needed):
		return Leaving, removal(facts)
	case facts.Recorded == InSync:
		return InSync, AskNothing
	case state == Joining && facts.Progress == Complete:
		return Joining, AskInSync
	}
	return Joining, AskNothing
}

// nextLeaving is Next for a follower whose removal may still commit.
func nextLeaving(facts Facts) (State, Request) {
	switch {
	case facts.Progress == NeedsSnapshot || !facts.Needed:
		return Leaving, removal(facts)
	case facts.Recorded != InSync && !facts.RemovalInFlight:
		return Joining, AskNothing
	}
	return Leaving, AskNothing
}

// removal returns the request that ends the wait of commits for a follower.
//
// A follower that needs a snapshot always leaves, even if it is needed: commits would wait for the snapshot, and the
// snapshot may wait for a commit. If it was in-sync, it has lost entries that it had acknowledged. The application's
// own storage on the same disk may have lost writes too, so it copies everything again.
func removal(facts Facts) Request {
	if facts.Recorded == InSync && facts.Progress == NeedsSnapshot {
		return AskLearner
	}
	return AskLagging
}
