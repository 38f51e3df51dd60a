package replog

import (
	"errors"
	"fmt"
	"math"
	"slices"
)

// Errors of Propose. Nothing was done.
var (
	// ErrNotPrimary: this node does not lead the partition, or hands it over.
	ErrNotPrimary = errors.New("replog: not the primary")
	// ErrTooFew: fewer replicas count than the View asks for.
	ErrTooFew = errors.New("too few copies")
)

// ErrDiverged is a broken promise: another log differs from this one where entries
// were committed. The replica must not go on.
var ErrDiverged = errors.New("replog: a committed entry differs")

// window is how many entries a learner may lack when commits begin to wait for it.
const window = 256

// View is what the topology says of a partition, as of one version.
type View struct {
	// Epoch is that of Primary, a node's ID or "" while nobody leads.
	Epoch   uint64
	Primary string
	// Revoked has the primary propose nothing more: another one is to follow.
	Revoked bool
	// Session names this node's copy.
	Session uint64
	// Others are the copies on other nodes that are in-sync or learn.
	Others []Member
	// MinCopies is how many copies must be in-sync, with the primary's, for changes to
	// be taken. 0 means 1.
	MinCopies int
	// Lag is how many changes the primary may apply before the others have them: what
	// it has answered alone is lost if it dies. It is the same in all views.
	Lag uint64
}

// Member is a copy of the partition on another node.
type Member struct {
	Node string
	// Session names the copy: one that begins anew has a higher one.
	Session uint64
	InSync  bool
}

// Append is what a primary sends to one replica.
type Append struct {
	// Epoch is the primary's, Session the receiver's.
	Epoch, Session uint64
	// Prev is the place before the first of Entries.
	Prev    Place
	Entries []Entry
	// Commit is the index of the last committed entry.
	Commit uint64
	// Ask asks for an answer even if nothing is new.
	Ask bool
}

// Standing is a replica's answer: how far its log goes.
type Standing struct {
	// Epoch is the highest that the replica has heard of, Session its copy's.
	Epoch, Session uint64
	// Stored is the last place that its disk has.
	Stored Place
	// Refused means that the log has no entry at Prev, or another one where entries
	// were applied. Near is where it may go on, and Applied the last that the state has.
	Refused       bool
	Near, Applied Place
	// Renew asks for a snapshot instead.
	Renew bool
	// Fatal is the entry with which the node's process before has ended; zero for none.
	Fatal Place
}

// Replica is one node's copy of a partition's log, and what it knows of the others
// while it leads. Not safe for concurrent use; nothing blocks.
type Replica struct {
	node  string
	view  View
	epoch uint64 // the highest heard of, from the topology or from a primary

	log     Log
	written uint64 // up to here Unwritten has handed entries out
	cuts    uint64 // how often some were replaced
	stored  uint64 // up to here the disk has the log
	commit  uint64 // up to here entries are committed, as far as is known here
	alone   uint64 // up to here the state may have them all the same: see View.Lag

	applied   uint64 // see Applied
	proven    uint64 // see Proven
	ended     Place  // see Standing
	renew     bool   // a snapshot is to replace the state, whatever the log has
	mark      uint64 // index of the own epoch's mark; 0 while another leads
	followers []follower
}

// follower is what a primary knows of another copy.
type follower struct {
	Member
	counts bool   // commits wait for it
	match  uint64 // its disk has the log up to here
	next   uint64 // of the entry that is sent next
	told   uint64 // the commit that was sent last
	greet  bool   // an Append is due even if it carries nothing
}

// New returns the replica on a node, whose disk has the log. It takes part once
// SetView has brought a view that names this life's copy.
func New(node string, log Log) *Replica {
	last := log.Last().Index
	return &Replica{
		node: node, log: log, written: last, stored: last, commit: log.base.Index, alone: log.base.Index,
		applied: math.MaxUint64,
	}
}

// SetView takes over what the topology says. Views come in the order of their
// versions.
func (r *Replica) SetView(v View) {
	r.view = v
	r.raise(v.Epoch)
	if v.Primary != r.node || v.Epoch < r.epoch {
		r.mark, r.followers = 0, nil
		return
	}
	r.renew = false // its state is the one that counts
	before := r.followers
	r.followers = make([]follower, len(v.Others))
	for i, m := range v.Others {
		f := follower{next: r.log.Last().Index + 1, greet: true}
		if k := slices.IndexFunc(before, func(f follower) bool {
			return f.Node == m.Node && f.Session == m.Session
		}); k >= 0 {
			f = before[k]
		}
		f.Member, f.counts = m, f.counts || m.InSync
		r.followers[i] = f
	}
	if r.mark == 0 {
		r.mark = r.append(nil).Index
	}
	r.advance()
}

// raise takes note of an epoch: whoever led a lower one leads no more.
func (r *Replica) raise(epoch uint64) {
	if epoch > r.epoch {
		r.epoch, r.mark, r.followers = epoch, 0, nil
	}
}

func (r *Replica) append(change []byte) Place {
	p := Place{r.epoch, r.log.Last().Index + 1}
	r.log.entries = append(r.log.entries, Entry{p, change})
	return p
}

// Propose numbers a change, which must not be empty and belongs to the log from now
// on. It is committed, and may be answered, when Commit has reached its index while
// Leads returns the same epoch; if that ends before, its outcome is unknown.
func (r *Replica) Propose(change []byte) (Place, error) {
	if r.mark == 0 || r.view.Revoked {
		return Place{}, ErrNotPrimary
	}
	if r.copies() < r.view.MinCopies {
		return Place{}, fmt.Errorf("%w: in-sync are %d, and MinCopies is %d", ErrTooFew, r.copies(), r.view.MinCopies)
	}
	return r.append(change), nil
}

// copies counts the primary and the in-sync replicas.
func (r *Replica) copies() int {
	n := 1
	for i := range r.followers {
		if r.followers[i].InSync {
			n++
		}
	}
	return n
}

// Leads returns the epoch that this node leads, or 0.
func (r *Replica) Leads() uint64 {
	if r.mark == 0 {
		return 0
	}
	return r.epoch
}

// Serves reports whether everything that was ever committed is up to Commit. A read is
// linearizable if that was applied, and the node's lease is valid after the read.
func (r *Replica) Serves() bool { return r.mark != 0 && r.commit >= r.mark }

// Opened reports whether a state that is applied up to an index has everything that was committed
// before this node's epoch.
func (r *Replica) Opened(applied uint64) bool { return r.Serves() && applied >= r.mark }

// Applied has a primary tell of no commit beyond an index, which its state has: others do not apply
// what has not returned here. Until it is called, all commits are told.
func (r *Replica) Applied(index uint64) { r.applied, r.proven = index, max(r.proven, index) }

// Proven returns the index up to which entries are known to have been applied, here or by a primary.
// It is below Commit on a copy that leads, or has led.
func (r *Replica) Proven() uint64 { return max(r.proven, r.log.base.Index) }

// public is the commit that others are told.
func (r *Replica) public() uint64 { return min(r.commit, r.applied) }

// Drained reports whether nothing that was proposed is under way: a revoked primary
// hands over then.
func (r *Replica) Drained() bool { return r.Serves() && r.commit == r.log.Last().Index }

// Commit returns the index up to which every replica that counts has the entries. It
// never falls.
func (r *Replica) Commit() uint64 { return r.commit }

// Ripe returns the place up to which entries may be applied. That is Commit, but for a
// primary with a Lag, and a copy that is one no more: Restore may take it back there.
func (r *Replica) Ripe() Place { return r.log.at(max(r.commit, r.alone)) }

// ToApply returns entries that may be applied after an index that is in the log, up to
// about so many bytes of changes.
func (r *Replica) ToApply(after uint64, size int) []Entry {
	ripe := r.Ripe().Index
	if after >= ripe {
		return nil
	}
	es := r.log.after(after, size)
	return es[:min(uint64(len(es)), ripe-after)]
}

// Doubtful reports whether the last primary took over entries of another one, and has not told
// this replica that they are committed. It tells that when it has applied them.
func (r *Replica) Doubtful() bool {
	es := r.log.entries[max(min(r.commit, r.proven), r.log.base.Index)-r.log.base.Index:]
	return len(es) > 0 && es[0].Epoch != es[len(es)-1].Epoch
}

// Has reports whether the log has an entry at a place, or goes on from there.
func (r *Replica) Has(p Place) bool { return r.log.has(p) }

// Last returns the place of the newest entry.
func (r *Replica) Last() Place { return r.log.Last() }

// PlaceOf returns the place of an entry that the log has, or of its base.
func (r *Replica) PlaceOf(index uint64) Place { return r.log.at(index) }

// Session names this copy, as of the last view.
func (r *Replica) Session() uint64 { return r.view.Session }

// Base returns the place that the log goes on from.
func (r *Replica) Base() Place { return r.log.Base() }

// Log returns the log as it is now.
func (r *Replica) Log() Log { return Log{base: r.log.base, entries: r.log.Entries()} }

// Batch is what goes to disk in one step, in the order in which Unwritten returned
// them: an entry whose index is not higher than that of the one before replaces it and
// all that follow.
type Batch struct {
	Entries []Entry
	cuts    uint64
}

// Unwritten returns the entries that are to be written to disk: once, unless others
// were replaced meanwhile. Tell Stored when they are there.
func (r *Replica) Unwritten() Batch {
	b := Batch{cuts: r.cuts}
	if last := r.log.Last().Index; r.written < last {
		b.Entries = slices.Clip(r.log.entries[r.written-r.log.base.Index:])
		r.written = last
	}
	return b
}

// Stored takes note that a batch is on disk, and all before it.
func (r *Replica) Stored(b Batch) {
	// After a cut, what was under way is written again: a batch of before may be
	// followed on disk by entries that have no place in this log.
	if n := len(b.Entries); n > 0 && b.cuts == r.cuts {
		r.stored = max(r.stored, b.Entries[n-1].Index)
		r.advance()
	}
}

// advance commits what every replica that counts has on disk.
func (r *Replica) advance() {
	if r.mark == 0 {
		return
	}
	reach := r.stored
	for i := range r.followers {
		if f := &r.followers[i]; f.counts {
			reach = min(reach, f.match)
		}
	}
	enough := r.copies() >= r.view.MinCopies
	if !enough {
		reach = min(reach, r.mark) // changes wait; the epoch may open, and be read from
	}
	r.commit = max(r.commit, reach)
	if enough && r.Serves() {
		r.alone = max(r.alone, min(r.stored, r.commit+r.view.Lag))
	}
}

// Trim forgets entries up to an index that a snapshot has, as far as they are
// committed and on disk. Replicas that lack them must copy a snapshot.
func (r *Replica) Trim(index uint64) { r.log.trim(min(index, r.commit, r.stored)) }

// Half returns a replica with the same log, for the partition that takes over a part of this
// one's keys. Its disk must have the log before a View names it. Nobody may have proposed
// anything that is not committed.
func (r *Replica) Half() *Replica {
	half := New(r.node, NewLog(r.log.base, slices.Clone(r.log.entries)))
	half.epoch, half.commit, half.alone, half.proven = r.epoch, r.commit, r.alone, r.proven
	return half
}
