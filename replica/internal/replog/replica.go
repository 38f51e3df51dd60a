package replog

import "slices"

// View is what one version of the topology says about a partition.
type View struct {
	// Epoch is the epoch of the partition's primary.
	Epoch uint64
	// Primary reports whether this node is that primary.
	Primary bool
	// Session identifies this node's replica. With 0, the replica ignores all messages.
	Session uint64
	// Members are the in-sync replicas and the learners on other nodes.
	Members []Member
	// MinInSync is the number of in-sync replicas, including the primary, that a commit needs.
	MinInSync int
}

// Member is a replica on another node.
type Member struct {
	Node string
	// Session increases whenever the replica leaves the in-sync set or restarts its copy.
	Session uint64
	InSync  bool
}

// Replica is one node's copy of a partition's log. On the primary it also tracks the followers.
// A Replica is not safe for concurrent use.
type Replica struct {
	log        Log
	catchUpLog catchUpLog
	view       View
	// epoch is the highest epoch seen in a view or in an Append.
	epoch uint64

	// The indexes satisfy base <= stored <= written <= last and base <= commit <= last.
	written uint64 // last entry on disk or in the write in flight
	stored  uint64 // last entry on disk
	commit  uint64 // last entry known to be committed
	// verified is the last index at which a follower's log is known to match the log of this epoch's primary.
	verified uint64

	// mark is the index of the epoch mark while this node is the primary, and otherwise 0.
	mark      uint64
	followers []*Follower
}

// New returns a replica whose log is on disk and is committed up to the index commit.
// The replica ignores all messages until SetView is called.
func New(log Log, commit uint64) *Replica {
	last := log.Last().Index
	return &Replica{log: log, written: last, stored: last, commit: commit}
}

// Log returns the replica's log. The caller must not modify it.
func (r *Replica) Log() *Log { return &r.log }

// Epoch returns the highest epoch that the replica has seen.
func (r *Replica) Epoch() uint64 { return r.epoch }

// Session returns the session of the last view, or 0.
func (r *Replica) Session() uint64 { return r.view.Session }

// Commit returns the index of the last entry that is known to be committed.
func (r *Replica) Commit() uint64 { return r.commit }

// Stored returns the index of the last entry on this node's disk.
func (r *Replica) Stored() uint64 { return r.stored }

// IsPrimary reports whether this node is the primary of the highest epoch that it has seen.
func (r *Replica) IsPrimary() bool { return r.mark != 0 }

// Mark returns the index of the primary's epoch mark, or 0 on a follower.
func (r *Replica) Mark() uint64 { return r.mark }

// InSync returns the number of in-sync replicas, including the primary. Call it only on the primary.
func (r *Replica) InSync() int {
	count := 1
	for _, f := range r.followers {
		if f.InSync {
			count++
		}
	}
	return count
}

// SetView applies a topology change. Views must arrive in the order of their versions.
func (r *Replica) SetView(view View) {
	r.view = view
	r.observeEpoch(view.Epoch)
	if !view.Primary || view.Epoch < r.epoch {
		r.stepDown()
		return
	}

	previous := r.followers
	r.followers = make([]*Follower, len(view.Members))
	for i, member := range view.Members {
		f := &Follower{}
		f.guessAt(r.log.Last().Index)
		same := func(old *Follower) bool { return old.Node == member.Node && old.Session == member.Session }
		if k := slices.IndexFunc(previous, same); k >= 0 {
			f = previous[k]
		}
		f.Member = member
		f.Required = f.Required || member.InSync
		r.followers[i] = f
	}
	if r.mark == 0 {
		r.mark = r.Propose(nil).Index
	}
	r.advanceCommit()
}

// observeEpoch records an epoch. The primary of a lower epoch steps down.
func (r *Replica) observeEpoch(epoch uint64) {
	if epoch > r.epoch {
		r.epoch = epoch
		r.verified = 0
		r.stepDown()
	}
}

func (r *Replica) stepDown() {
	r.mark = 0
	r.followers = nil
}

// Propose appends an entry and returns its position. Call it only on the primary. The log takes
// ownership of data, which only an entry without effect lacks. If the epoch ends before the entry is committed,
// a later primary may either commit or discard it.
func (r *Replica) Propose(data []byte) Position {
	last := r.log.Last()
	entry := Entry{Position: Position{Epoch: r.epoch, Index: last.Index + 1}, Data: data}
	r.log.Replace(last, []Entry{entry})
	return entry.Position
}

// Written returns the index of the last entry that is on disk or is being written.
func (r *Replica) Written() uint64 { return r.written }

// MarkWritten records that the caller has started to write the entries up to index. On disk they
// replace everything after the previous value of Written. Only one write may be in flight.
func (r *Replica) MarkWritten(index uint64) { r.written = index }

// MarkStored records that the write in flight is durable. Entries that were truncated in the
// meantime do not count.
func (r *Replica) MarkStored() {
	r.stored = r.written
	r.advanceCommit()
}

// advanceCommit commits the entries that the primary and all required followers have on disk.
func (r *Replica) advanceCommit() {
	if !r.IsPrimary() {
		return
	}
	durable := r.stored
	for _, f := range r.followers {
		if f.Required {
			durable = min(durable, f.Match)
		}
	}
	if r.InSync() < r.view.MinInSync {
		// Committing the mark lets the partition serve reads.
		durable = min(durable, r.mark)
	}
	r.commit = max(r.commit, durable)
}

// Trim discards the entries up to index, as far as they are committed and stored.
// A follower that lacks them needs the catch-up log or a snapshot.
func (r *Replica) Trim(index uint64) { r.log.Trim(min(index, r.commit, r.stored)) }

// AcceptsSnapshot reports whether a snapshot may replace the state of the replica with the given
// session. The snapshot's position must be in the epoch of the primary that sent it. The rule
// guarantees that the replica loses no entry that it has acknowledged to this primary.
func (r *Replica) AcceptsSnapshot(session uint64, position Position) bool {
	return session == r.view.Session && position.Epoch == r.epoch && !r.IsPrimary() &&
		position.Compare(r.log.Last()) > 0
}

// Restore restarts the log at the position of a snapshot that has been installed. The caller must
// deliver no views or messages between AcceptsSnapshot and Restore.
func (r *Replica) Restore(position Position) {
	r.log = NewLog(position)
	r.catchUpLog = nil
	r.written = position.Index
	r.stored = position.Index
	r.commit = position.Index
	r.verified = position.Index
}

// CommitAll declares the whole log committed. The caller must know that from the topology.
func (r *Replica) CommitAll() { r.commit = r.log.Last().Index }
