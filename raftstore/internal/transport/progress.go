package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Tracker records what each peer has acknowledged to this leader in the current term. Raft does not expose its own
// record. It is safe for concurrent use.
type Tracker struct {
	mu    sync.Mutex
	term  uint64
	since time.Time // when this node started to track the term
	byID  map[raft.ServerID]Progress
}

// Progress is the replication state of one peer.
type Progress struct {
	Match       uint64    // the peer's log matches the leader's up to this index
	sentCommit  uint64    // the highest commit index sent to the peer
	LastContact time.Time // the time of the peer's last successful response
	Offered     bool      // whether the leader has tried to transfer the leadership to the peer
}

// BeginTerm discards the progress of earlier terms.
func (p *Tracker) BeginTerm(term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.advanceTermLocked(term)
}

// advanceTermLocked switches to term if it is newer than the tracked one. It reports whether term is now the
// tracked term. The caller holds mu.
func (p *Tracker) advanceTermLocked(term uint64) bool {
	if term > p.term {
		p.term = term
		p.since = time.Now()
		p.byID = make(map[raft.ServerID]Progress)
	}
	return term == p.term
}

// recordResponse records a successful response to a request of the given term. The peer now has the log up to
// match, and has received the commit index. Responses may arrive out of order.
func (p *Tracker) recordResponse(id raft.ServerID, term, match, commit uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.advanceTermLocked(term) {
		return
	}
	peer := p.byID[id]
	peer.LastContact = time.Now()
	peer.Match = max(peer.Match, match)
	peer.sentCommit = max(peer.sentCommit, min(match, commit))
	p.byID[id] = peer
}

// ClaimCommitNotice reports whether the peer has the entry at index commit but has not been sent that commit
// index. If so, it marks the index as sent, and the caller must send it.
func (p *Tracker) ClaimCommitNotice(id raft.ServerID, term, commit uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer := p.byID[id]
	if term != p.term || peer.Match < commit || peer.sentCommit >= commit {
		return false
	}
	peer.sentCommit = commit
	p.byID[id] = peer
	return true
}

// RecordOffer sets Progress.Offered for the rest of the term. The peer must have responded before.
func (p *Tracker) RecordOffer(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer := p.byID[id]
	peer.Offered = true
	p.byID[id] = peer
}

// Get returns a peer's progress, and how long the peer has been silent during this term.
func (p *Tracker) Get(id raft.ServerID) (peer Progress, silence time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer = p.byID[id]
	return peer, min(time.Since(peer.LastContact), time.Since(p.since))
}
