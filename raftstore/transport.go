package raftstore

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// transport carries Raft's calls between cluster ports. Raft's own does not say on which
// connection a request came, so that it could not be told who speaks. Besides, this one is silent when
// the guard says so, finds a peer's newest address, gives a call as much time as it carries,
// and knows how far each peer has come.
type transport struct {
	c      *Config
	g      *guard
	disk   *disk
	log    hclog.Logger
	peers  *progress
	stored chan struct{} // woken when a peer has stored entries

	calls chan raft.RPC                  // of others, for raft
	beat  atomic.Pointer[func(raft.RPC)] // raft's fast path for heartbeats; nil at first
	ctx   context.Context                // ends with Close
	halt  context.CancelFunc

	mu     sync.Mutex
	idle   []*stream      // the newest last
	served sync.WaitGroup // who answers others
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

func newTransport(c *Config, disk *disk, stored chan struct{}, log hclog.Logger) *transport {
	t := &transport{
		c: c, g: disk.g, disk: disk, log: log, peers: &progress{}, stored: stored,
		calls: make(chan raft.RPC),
	}
	t.ctx, t.halt = context.WithCancel(context.Background())
	t.served.Go(t.accept)
	return t
}

// Close implements raft.WithClose: it ends every connection, and answers nobody any more. It may
// be called more than once. Who answers others has ended after served.Wait.
func (t *transport) Close() error {
	t.halt()
	return t.c.Streams.Close()
}

// progress is what the peers have acknowledged to this node as leader of one term.
type progress struct {
	mu    sync.Mutex
	term  uint64
	since time.Time // when the term began here
	of    map[raft.ServerID]peerProgress
}

type peerProgress struct {
	match   uint64 // the peer's log equals ours up to here
	told    uint64 // the newest entry that it was told is committed
	contact time.Time
}

// answers reports whether the peer has answered within the last heartbeats.
func (p peerProgress) answers() bool { return time.Since(p.contact) <= heartbeatTimeout }

// begin forgets what was acknowledged in earlier terms.
func (p *progress) begin(term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.enter(term)
}

// enter reports whether the term is the newest. The caller holds mu.
func (p *progress) enter(term uint64) bool {
	if term > p.term {
		p.term, p.since, p.of = term, time.Now(), make(map[raft.ServerID]peerProgress)
	}
	return term == p.term
}

// note records an answer to a request of that term, with which the peer has the log
// up to match, and knows the commit index. Answers may overtake each other.
func (p *progress) note(id raft.ServerID, term, match, commit uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.enter(term) {
		return
	}
	v := p.of[id]
	v.contact = time.Now()
	v.match = max(v.match, match)
	v.told = max(v.told, min(match, commit))
	p.of[id] = v
}

// tell reports whether a peer is to be told in this term that an entry is committed:
// it has the entry, and nobody has told it.
func (p *progress) tell(id raft.ServerID, term, commit uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.of[id]
	if term != p.term || v.match < commit || v.told >= commit {
		return false
	}
	v.told = commit
	p.of[id] = v
	return true
}

// get returns what a peer has acknowledged, and for how long this leader has not heard it.
func (p *progress) get(id raft.ServerID) (v peerProgress, silent time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	v = p.of[id]
	return v, min(time.Since(v.contact), time.Since(p.since))
}

// address names a server and its newest address.
func (t *transport) address(id raft.ServerID, fallback raft.ServerAddress) raft.ServerAddress {
	if string(id) == t.c.Identity.UUID() {
		return serverAddress(id, t.c.Address)
	}
	if t.c.Resolve != nil {
		if addr, ok := t.c.Resolve(string(id)); ok && addr != "" {
			return serverAddress(id, addr)
		}
	}
	return serverAddress(id, addressOf(id, fallback))
}

func (t *transport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	args.LeaderCommitIndex = t.disk.durable(args.LeaderCommitIndex)
	err := t.call(id, addr, callAppend, args, resp, shorten(args))
	if err == nil && resp.Success {
		match := args.PrevLogEntry
		if n := len(args.Entries); n > 0 {
			match = args.Entries[n-1].Index
		}
		t.peers.note(id, args.Term, match, args.LeaderCommitIndex)
		if len(args.Entries) > 0 {
			wakeup.Signal(t.stored)
		}
	}
	return err
}

func (t *transport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.call(id, addr, callVote, args, resp, 0)
}

func (t *transport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return t.call(id, addr, callPreVote, args, resp, 0)
}

func (t *transport) TimeoutNow(
	id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return t.call(id, addr, callTimeoutNow, args, resp, 0)
}

// InstallSnapshot implements raft.Transport, by a stream of its own.
func (t *transport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	state io.Reader,
) error {
	if err := t.g.silent(); err != nil {
		return err
	}
	s, err := t.dial(id, t.address(id, addr))
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	if _, err = s.ask(callSnapshot, args, resp, state, int(args.Size)); err == nil && resp.Success {
		t.peers.note(id, args.Term, args.LastLogIndex, 0)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport: a follower's stalled disk must hold up nobody else.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.c.Address) }

// EncodePeer implements raft.Transport: the address alone, as it is stored
// in configurations and compared with leaders.
func (t *transport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	if string(id) == t.c.Identity.UUID() {
		return []byte(t.c.Address)
	}
	return []byte(addr)
}

func (t *transport) DecodePeer(addr []byte) raft.ServerAddress { return raft.ServerAddress(addr) }

func (t *transport) Consumer() <-chan raft.RPC               { return t.calls }
func (t *transport) SetHeartbeatHandler(beat func(raft.RPC)) { t.beat.Store(&beat) }
