package transport

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Config configures a Transport. The last four callbacks are optional, and all other fields are required.
type Config struct {
	// Identity identifies this server. Its cluster ID is empty until it is known.
	Identity interface {
		UUID() string
		ClusterID() string
	}
	// Health reports the state of the storage. The Transport sends no request while Check returns an error, and
	// no response from Raft once Err does.
	Health interface {
		Check() error
		Err() error
	}
	Term    func() uint64 // returns Raft's current term; not called before Serve
	Streams Streams       // closed by Transport.Close
	Address string        // the host:port at which the other nodes reach Streams
	Stored  chan struct{} // signaled when a peer has stored entries; capacity 1
	Logger  hclog.Logger

	// raftstore.Config documents the callbacks.
	Resolve        func(uuid string) (addr string, ok bool)
	AliveElsewhere func(uuid, addr string) bool
	AuthorizePeer  func(conn net.Conn, uuids ...string) error
	LeaderSilent   func(term uint64) bool
}

// Transport implements raft.Transport. It is safe for concurrent use.
type Transport struct {
	// Peers holds the progress that the responses to this node's requests have reported.
	Peers Tracker

	config   Config
	requests chan raft.RPC   // incoming requests, consumed by Raft
	turn     chan struct{}   // a semaphore of size 1, held from the Interceptor to Raft's response
	ctx      context.Context // canceled by Close
	cancel   context.CancelFunc

	interceptor atomic.Pointer[Interceptor] // set before Serve

	mu       sync.Mutex
	idle     []*stream      // the connection pool, most recently used last
	handlers sync.WaitGroup // the accept loop and the goroutines that serve connections
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// New returns a Transport that can send requests. Call Serve once Raft can handle those of its peers.
func New(c Config) *Transport {
	t := &Transport{config: c, requests: make(chan raft.RPC), turn: make(chan struct{}, 1)}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Serve starts to accept connections, until Close. Call Intercept first.
func (t *Transport) Serve() { t.handlers.Go(t.acceptLoop) }

// Close implements raft.WithClose. It closes the listener and every connection, and may be called more than
// once. It does not block.
func (t *Transport) Close() error {
	t.cancel()
	return t.config.Streams.Close()
}

// Wait blocks until the Transport's goroutines have exited. Call Close first.
func (t *Transport) Wait() { t.handlers.Wait() }

// Interceptor sees a peer's valid request before Raft does, unless it is a heartbeat. It returns nil to pass the
// request on, or else the response. It sees the next request only after Raft has handled this one, so no peer can
// change the log in between. It must return when ctx is canceled, which happens when the Transport closes.
type Interceptor func(ctx context.Context, rpc raft.RPC) *raft.RPCResponse

// Intercept sets the Interceptor.
func (t *Transport) Intercept(intercept Interceptor) { t.interceptor.Store(&intercept) }

// resolveAddress returns the newest known address of a server, in the form of ServerAddress.
func (t *Transport) resolveAddress(id raft.ServerID, fallback raft.ServerAddress) raft.ServerAddress {
	if string(id) == t.config.Identity.UUID() {
		return ServerAddress(id, t.config.Address)
	}
	if t.config.Resolve != nil {
		if addr, ok := t.config.Resolve(string(id)); ok && addr != "" {
			return ServerAddress(id, addr)
		}
	}
	return ServerAddress(id, HostPort(id, fallback))
}

// AppendEntries implements raft.Transport. It may send only a prefix of the entries; see limitRequest.
func (t *Transport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	size := limitRequest(id, args)
	err := t.call(id, addr, rpcAppendEntries, args, resp, size)
	if err == nil && resp.Success {
		match := args.PrevLogEntry + uint64(len(args.Entries))
		t.Peers.recordResponse(id, args.Term, match, args.LeaderCommitIndex)
		if len(args.Entries) > 0 {
			wakeup.Signal(t.config.Stored)
		}
	}
	return err
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.call(id, addr, rpcRequestVote, args, resp, 0)
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return t.call(id, addr, rpcRequestPreVote, args, resp, 0)
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(
	id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return t.call(id, addr, rpcTimeoutNow, args, resp, 0)
}

// InstallSnapshot implements raft.Transport. It uses a dedicated connection.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	state io.Reader,
) error {
	if err := t.config.Health.Check(); err != nil {
		return err
	}
	s, err := t.dial(id, t.resolveAddress(id, addr))
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	_, err = s.roundTrip(rpcInstallSnapshot, args, resp, state, int(args.Size))
	if err == nil && resp.Success {
		t.Peers.recordResponse(id, args.Term, args.LastLogIndex, 0)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport. Pipelining is disabled, so that a follower with a stalled
// disk cannot delay the others.
func (t *Transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// LocalAddr implements raft.Transport.
func (t *Transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.config.Address) }

// EncodePeer implements raft.Transport. It encodes this node as its plain host:port, which peers report as
// the leader's address. It leaves other addresses unchanged.
func (t *Transport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	if string(id) == t.config.Identity.UUID() {
		return []byte(t.config.Address)
	}
	return []byte(addr)
}

// DecodePeer implements raft.Transport. It removes the ID from an address that ServerAddress has made.
func (t *Transport) DecodePeer(addr []byte) raft.ServerAddress {
	return raft.ServerAddress(addr[bytes.IndexByte(addr, '@')+1:])
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.requests }
