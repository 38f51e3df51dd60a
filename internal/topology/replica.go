package topology

import "errors"

// Replica describes one node's replica of a partition.
//
// State says what the partition may rely on the replica for, and Integrity says whether the replica can read what it
// has stored. They change only through [Replica.Next]. The rule is this. A replica is in-sync for as long as the
// primary waits for it. It is lagging if the primary has stopped waiting, but it still receives everything. It becomes
// a learner, in a new session, as soon as it may have a gap, and only a complete copy in that session makes it in-sync
// again. Damage does not change State by itself, because a damaged replica still stores new writes.
//
// A table catches up from the log, which is cheap. A program's own store has to copy the whole partition, so package
// fsm takes such a learner out until the planner starts its copy. A replica that is out receives nothing. If it has
// missed nothing either, it is readmitted to the in-sync set without a copy; see fsm/readmit.go.
//
//	                 TakenOut            CaughtUp            Replaced
//	    out ◀───────────────── learner ───────────▶ in_sync ──────────▶ leaving
//	     │                      ▲   │                │   ▲
//	     │                      │   │ Evicted        │   │ CaughtUp
//	     └──────────────────────┤   ▼       Evicted  │   │
//	Restarted, from any state   └─ lagging ◀─────────┘   │
//	                                  └──────────────────┘
//
//	              DamageFound           DiscardAllowed
//	   sound ◀─────────────────▶ damaged ─────────────▶ discarding ──▶ sound, when Repaired
//	     ▲        Repaired          │ StoreReplaced
//	     │                          ▼          DamageFound
//	     └───────────────────── rebuilding ◀───────────────▶ rebuild_damaged
//	        CaughtUp or Evicted                 Repaired
//
// Suppose that node-3 has an in-sync replica. The numbers are Raft indexes:
//
//	index  what happens                        event        state    session  integrity
//	50     node-3 pauses, and writes wait      Evicted      lagging  12       sound
//	53     it keeps up again                   CaughtUp     in_sync  12       sound
//	70     it finds a bad block                DamageFound  in_sync  12       damaged
//	70     two intact replicas can serve       Restarted    learner  70       damaged
//	74     it has repaired the block's keys    Repaired     learner  70       sound
//	75     it has the writes since index 70    CaughtUp     in_sync  70       sound
//
// The pause costs no copy, because the session stays. After index 70, the cluster rejects a late acknowledgement from
// session 12.
type Replica struct {
	// Node is the ID of the node that stores the replica.
	Node string
	// State is the replication state.
	State ReplicaState
	// Integrity is the condition of the stored data. It survives a restart.
	Integrity Integrity `json:",omitempty"`
	// MachineStopped reports whether a state machine of the replica does not apply its log. It survives a restart.
	MachineStopped bool `json:",omitempty"`
	// Pin is what a manual move has fixed on this node. Package fsm sets it, and has the rules in pin.go.
	Pin Pin `json:",omitempty"`
	// Session is the Raft index at which the replica last started to copy or to leave. It does not change when the
	// replica catches up or starts lagging. The cluster rejects an acknowledgement that carries an earlier session.
	Session uint64
	// EvictedAt is the Raft index at which the primary's tables last stopped waiting for the replica, or 0.
	// See [Replica.LogSession].
	EvictedAt uint64 `json:",omitempty"`
	// Problem is why the planner has stopped counting on the replica, or the last error of a copy since then. It stays
	// set while the copy is retried, until the replica has a complete copy, or its node or its store returns.
	Problem string `json:",omitempty"`

	// The next eight fields are not states. They are independent observations about a replica, and
	// each serves another decision. Package fsm sets them, and Next clears them when they no longer apply.

	// Missed reports whether the replica missed a write, so that the primary removed it from the in-sync set.
	// It counts toward a Suspension. A removal for a short network outage or for damage does not set it.
	Missed bool `json:",omitempty"`
	// FallingBehind reports whether the replica is catching up, but more slowly than the partition's writes arrive.
	// The primary sets and clears it, to warn the operator. A new epoch also clears it.
	FallingBehind bool `json:",omitempty"`
	// HookReturned reports whether a learner's OnPartitionChange has returned in this session, before
	// Options.MinCopyTime was over. The learner waits for the rest of that time without a slot of NodeCopies.
	HookReturned bool `json:",omitempty"`
	// Partial reports whether the application's hook may have begun to copy the partition over the replica's data. Its
	// position then proves nothing in an election, because it stores new writes while it lacks older ones. It is set
	// only for programs with OnPosition.
	Partial bool `json:",omitempty"`
	// Emptied reports whether the application's store has not finished a copy since it was last empty: the replica is
	// new, its volatile node has restarted, or the program has reported a loss. For tables, the position tells.
	Emptied bool `json:",omitempty"`
	// UpToDate reports whether the replica should still have every acknowledged write: since it left the
	// in-sync set, the partition has had too few in-sync replicas to accept one. KIP-966 calls it an eligible leader.
	UpToDate bool `json:",omitempty"`
	// Unverified reports whether an own store may differ from the primary's, because one of them has crashed.
	Unverified bool `json:",omitempty"`
	// Readmitted reports whether the replica has become in-sync without a copy, at the start of its session.
	Readmitted bool `json:",omitempty"`

	// Position is the replica's last write, and Committed is the last write that its tables know to be committed.
	// They are unknown unless [Partition.ComparesPositionOf] the replica.
	Position, Committed Position `json:",omitzero"`
}

// Integrity is the condition of a replica's stored data. [Replica] has a diagram.
type Integrity uint8

const (
	// IntegritySound means that the replica has no known damage.
	IntegritySound Integrity = iota
	// IntegrityDamaged means that the node has found stored data that is unreadable or wrong. The replica keeps its
	// data, and leaves the in-sync set when an intact replica can serve.
	IntegrityDamaged
	// IntegrityDiscarding means that an operator has allowed a damaged replica to delete the keys that it cannot
	// repair. The permission ends when the replica leaves the in-sync set.
	IntegrityDiscarding
	// IntegrityRebuilding means that the node has replaced a table store that it could not open, and has not copied
	// the partition again yet. Until it has installed a whole copy, only an operator can promote the replica.
	IntegrityRebuilding
	// IntegrityRebuildDamaged means that the node has found damage in the new store before the rebuild has ended.
	IntegrityRebuildDamaged
)

// Damaged reports whether the replica cannot serve all calls. Placement treats the two causes alike. Anything that an
// operator reads must tell them apart.
func (r *Replica) Damaged() bool { return r.HasBadData() || r.MachineStopped }

// HasBadData reports whether the replica has stored data that is unreadable or wrong.
func (r *Replica) HasBadData() bool {
	return r.Integrity == IntegrityDamaged || r.Discarding() || r.Integrity == IntegrityRebuildDamaged
}

// Discarding reports whether the replica may delete the keys that it cannot repair.
func (r *Replica) Discarding() bool { return r.Integrity == IntegrityDiscarding }

// Rebuilding reports whether the replica has lost its tables with their store, and has not copied them again yet.
func (r *Replica) Rebuilding() bool {
	return r.Integrity == IntegrityRebuilding || r.Integrity == IntegrityRebuildDamaged
}

// TakesWrites reports whether the replica is in-sync, lagging or a learner. Such a replica must receive every write
// while its node is active.
func (r *Replica) TakesWrites() bool { return r.State == ReplicaInSync || r.CatchingUp() }

// CatchingUp reports whether the replica is a learner or lagging. Such a replica receives writes, and may become
// in-sync.
func (r *Replica) CatchingUp() bool { return r.State == ReplicaLearner || r.State == ReplicaLagging }

// LogSession is the session in which the replica follows the log of the tables. It changes with Session, and also with
// each eviction. A primary that asks to add the replica to the in-sync set names this session. The cluster can then
// reject a request that arrives after a later eviction, when the replica may lack writes again.
func (r *Replica) LogSession() uint64 { return max(r.Session, r.EvictedAt) }

// NeedsCopy reports whether the replica is a learner or out.
func (r *Replica) NeedsCopy() bool { return r.State == ReplicaLearner || r.State == ReplicaOut }

// CopyFailed reports whether the planner has stopped counting on the replica's copy, and no retry has succeeded yet.
func (r *Replica) CopyFailed() bool { return r.Problem != "" }

// IsExpectedBack reports whether the replica is not in-sync, and the planner counts on it to catch up.
func (r *Replica) IsExpectedBack() bool { return (r.NeedsCopy() || r.CatchingUp()) && !r.CopyFailed() }

// Intact reports whether the replica is in-sync and has no known damage.
func (r *Replica) Intact() bool { return r.State == ReplicaInSync && !r.Damaged() }

// Validate returns an error if the replica has a combination of values that cannot occur.
func (r *Replica) Validate() error {
	isInSync := r.State == ReplicaInSync
	switch {
	case r.State < ReplicaLearner || r.State > ReplicaLagging:
		return errors.New("has " + r.State.String())
	case r.Integrity > IntegrityRebuildDamaged:
		return errors.New("has an unknown integrity")
	case r.Pin > PinPrimary:
		return errors.New("has an unknown pin")
	case r.Pin != PinNone && r.State == ReplicaLeaving:
		return errors.New("is leaving, but is pinned")
	case (isInSync || r.State == ReplicaLagging) && (r.Rebuilding() || r.Partial || r.Emptied):
		return errors.New("is in-sync or lagging, but is being rebuilt or is partly copied")
	case isInSync && (r.Missed || r.UpToDate):
		return errors.New("is in-sync, but has missed a write or is marked as up to date")
	case r.Discarding() && !isInSync:
		return errors.New("may discard keys, but is not in-sync")
	case r.FallingBehind && !r.CatchingUp():
		return errors.New("is falling behind, but is not copying")
	case r.HookReturned && r.State != ReplicaLearner:
		return errors.New("waits for the end of a copy, but is not a learner")
	case r.Missed && r.Damaged():
		return errors.New("is damaged, and counts toward a suspension of its node")
	}
	return nil
}
