package raftstore

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// transport carries Raft requests between cluster ports. It replaces raft.NetworkTransport, which does not
// reveal the connection that a request arrived on. This transport needs the connection to check the sender's
// ID against the peer's certificate (see ARCHITECTURE.md).
//
// The transport also sends nothing while the storage is unhealthy, resolves a peer's current address,
// scales timeouts with the request size, and tracks each peer's progress.
type transport struct {
	config *Config
	guard  *guard
	log    hclog.Logger
	peers  *progressTracker
	stored chan struct{} // signaled when a peer has stored entries

	requests         chan raft.RPC                  // incoming requests, consumed by Raft
	heartbeatHandler atomic.Pointer[func(raft.RPC)] // Raft's fast path for heartbeats; initially nil
	ctx              context.Context                // canceled by Close
	cancel           context.CancelFunc

	// beforeTimeoutNow runs before Raft receives a peer's TimeoutNow request. It is nil until Raft has started.
	beforeTimeoutNow atomic.Pointer[func(context.Context) error]

	mu       sync.Mutex
	idle     []*stream      // the connection pool, most recently used last
	handlers sync.WaitGroup // the accept loop and the goroutines that serve connections
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

func newTransport(c *Config, g *guard, stored chan struct{}, log hclog.Logger) *transport {
	t := &transport{
		config: c, guard: g, log: log, peers: &progressTracker{}, stored: stored,
		requests: make(chan raft.RPC),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.handlers.Go(t.acceptLoop)
	return t
}

// Close implements raft.WithClose. It closes the listener and every connection, and may be called more than
// once. It does not wait for the goroutines in t.handlers.
func (t *transport) Close() error {
	t.cancel()
	return t.config.Streams.Close()
}

// progressTracker records what each peer has acknowledged to this leader in the current term.
type progressTracker struct {
	mu    sync.Mutex
	term  uint64
	since time.Time // when this node started to track the term
	byID  map[raft.ServerID]peerProgress
}

// peerProgress is the replication state of one peer.
type peerProgress struct {
	match       uint64    // the peer's log matches the leader's up to this index
	sentCommit  uint64    // the highest commit index sent to the peer
	lastContact time.Time // the time of the peer's last successful response
}

// responsive reports whether the peer has responded within heartbeatTimeout.
func (p peerProgress) responsive() bool { return time.Since(p.lastContact) <= heartbeatTimeout }

// beginTerm discards the progress of earlier terms.
func (p *progressTracker) beginTerm(term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.advanceTermLocked(term)
}

// advanceTermLocked switches to term if it is newer than the tracked one. It reports whether term is now the
// tracked term. The caller holds mu.
func (p *progressTracker) advanceTermLocked(term uint64) bool {
	if term > p.term {
		p.term = term
		p.since = time.Now()
		p.byID = make(map[raft.ServerID]peerProgress)
	}
	return term == p.term
}

// recordResponse records a successful response to a request of the given term. The peer now has the log up to
// match, and has received the commit index. Responses may arrive out of order.
func (p *progressTracker) recordResponse(id raft.ServerID, term, match, commit uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.advanceTermLocked(term) {
		return
	}
	peer := p.byID[id]
	peer.lastContact = time.Now()
	peer.match = max(peer.match, match)
	peer.sentCommit = max(peer.sentCommit, min(match, commit))
	p.byID[id] = peer
}

// claimCommitNotice reports whether the peer has the entry at index commit but has not been sent that commit
// index. If so, it marks the index as sent, and the caller must send it.
func (p *progressTracker) claimCommitNotice(id raft.ServerID, term, commit uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer := p.byID[id]
	if term != p.term || peer.match < commit || peer.sentCommit >= commit {
		return false
	}
	peer.sentCommit = commit
	p.byID[id] = peer
	return true
}

// get returns a peer's progress, and how long the peer has been silent during this term.
func (p *progressTracker) get(id raft.ServerID) (peer peerProgress, silence time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer = p.byID[id]
	return peer, min(time.Since(peer.lastContact), time.Since(p.since))
}

// resolveAddress returns the newest known address of a server, in the form of serverAddress.
func (t *transport) resolveAddress(id raft.ServerID, fallback raft.ServerAddress) raft.ServerAddress {
	if string(id) == t.config.Identity.UUID() {
		return serverAddress(id, t.config.Address)
	}
	if t.config.Resolve != nil {
		if addr, ok := t.config.Resolve(string(id)); ok && addr != "" {
			return serverAddress(id, addr)
		}
	}
	return serverAddress(id, hostPort(id, fallback))
}

// AppendEntries implements raft.Transport. It may send only a prefix of the entries; see limitBatchSize.
func (t *transport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	size := limitBatchSize(args)
	err := t.call(id, addr, rpcAppendEntries, args, resp, size)
	if err == nil && resp.Success {
		match := args.PrevLogEntry
		if n := len(args.Entries); n > 0 {
			match = args.Entries[n-1].Index
		}
		t.peers.recordResponse(id, args.Term, match, args.LeaderCommitIndex)
		if len(args.Entries) > 0 {
			wakeup.Signal(t.stored)
		}
	}
	return err
}

// RequestVote implements raft.Transport.
func (t *transport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.call(id, addr, rpcRequestVote, args, resp, 0)
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return t.call(id, addr, rpcRequestPreVote, args, resp, 0)
}

// TimeoutNow implements raft.Transport.
func (t *transport) TimeoutNow(
	id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return t.call(id, addr, rpcTimeoutNow, args, resp, 0)
}

// InstallSnapshot implements raft.Transport. It uses a dedicated connection.
func (t *transport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	state io.Reader,
) error {
	if err := t.guard.checkHealth(); err != nil {
		return err
	}
	s, err := t.dial(id, t.resolveAddress(id, addr))
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	_, err = s.roundTrip(rpcInstallSnapshot, args, resp, state, int(args.Size))
	if err == nil && resp.Success {
		t.peers.recordResponse(id, args.Term, args.LastLogIndex, 0)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport. Pipelining is disabled, so that a follower with a stalled
// disk cannot delay the others.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// LocalAddr implements raft.Transport.
func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.config.Address) }

// EncodePeer implements raft.Transport. It encodes this node as its plain host:port, which peers report as
// the leader's address. It leaves other addresses unchanged.
func (t *transport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	if string(id) == t.config.Identity.UUID() {
		return []byte(t.config.Address)
	}
	return []byte(addr)
}

// DecodePeer implements raft.Transport.
func (t *transport) DecodePeer(addr []byte) raft.ServerAddress { return raft.ServerAddress(addr) }

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.requests }

// SetHeartbeatHandler implements raft.Transport.
func (t *transport) SetHeartbeatHandler(handler func(raft.RPC)) { t.heartbeatHandler.Store(&handler) }
