package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	preambleVersion = 1
	// callTimeout is the timeout of a small request. Larger requests get additional time.
	// Raft's default is 10 s.
	callTimeout = 2 * time.Second
	// idleTimeout is how long an unused connection stays in the pool. A leader's connections carry a
	// heartbeat about once per second, so they never expire.
	idleTimeout = 30 * time.Second
	// streamBufferSize is the size of a connection's read or write buffer, in bytes.
	streamBufferSize = 16 << 10
)

// The first byte of a request is its type, and the rest is msgpack. Both match raft.NetworkTransport.
const (
	rpcAppendEntries byte = iota
	rpcRequestVote
	rpcInstallSnapshot // the snapshot data follows the request
	rpcTimeoutNow
	rpcRequestPreVote
)

// Streams accepts and dials the Raft connections between the nodes' cluster ports.
type Streams interface {
	net.Listener
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// stream is an outgoing connection to another server. It carries one request at a time.
type stream struct {
	net.Conn
	target     raft.ServerAddress
	w          *bufio.Writer
	enc        *codec.Encoder
	dec        *codec.Decoder
	idleTimer  *time.Timer // closes the stream after idleTimeout in the pool
	unregister func() bool // unregisters the callback that closes the stream with the transport
}

// Close closes the connection.
func (s *stream) Close() error {
	s.unregister()
	return s.Conn.Close()
}

// newCodec returns the msgpack encoder and decoder for a connection.
func newCodec(w io.Writer, r io.Reader) (*codec.Encoder, *codec.Decoder) {
	handle := new(codec.MsgpackHandle)
	handle.TimeNotBuiltin = true // the same time encoding as raft.NetworkTransport
	return codec.NewEncoder(w, handle), codec.NewDecoder(r, new(codec.MsgpackHandle))
}

// ServerAddress returns "id@addr", the form of an address in the Raft configuration. Raft requires addresses
// to be unique, but a node may move and another may take its address. The ID prefix keeps them unique. The
// configuration keeps the address at which a server was added; Config.Resolve returns the current one.
func ServerAddress(id raft.ServerID, addr string) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + addr)
}

// HostPort returns the host:port part of an address made by ServerAddress.
func HostPort(id raft.ServerID, addr raft.ServerAddress) string {
	return strings.TrimPrefix(string(addr), string(id)+"@")
}

// Server identifies a node to Raft.
type Server struct {
	UUID    string // the Raft server ID
	Address string // host:port of the cluster port
}

// FromRaftServers converts the servers of a Raft configuration.
func FromRaftServers(servers []raft.Server) []Server {
	out := make([]Server, len(servers))
	for i, server := range servers {
		out[i] = Server{UUID: string(server.ID), Address: HostPort(server.ID, server.Address)}
	}
	return out
}

// call sends a request to a server and decodes the response into resp. fallback is the server's address in
// the Raft configuration. size is the approximate payload in bytes, and extends the timeout.
//
// The peer may have closed a pooled connection, so call retries when one fails. This is safe because all
// requests except InstallSnapshot, which does not use call, are idempotent.
func (t *Transport) call(id raft.ServerID, fallback raft.ServerAddress, kind byte, req, resp any, size int) error {
	for {
		if err := t.config.Health.Check(); err != nil {
			return err
		}
		target := t.resolveAddress(id, fallback)
		s := t.takeIdle(target)
		newlyDialed := s == nil
		if newlyDialed {
			var err error
			s, err = t.dial(id, target)
			if err != nil {
				return err
			}
		}
		responded, err := s.roundTrip(kind, req, resp, nil, size)
		if responded {
			t.putIdle(s)
			return err
		}
		_ = s.Close()
		netErr, ok := errors.AsType[net.Error](err)
		timedOut := ok && netErr.Timeout()
		if newlyDialed || timedOut {
			return err
		}
	}
}

// roundTrip sends one request, followed by the snapshot data in state if that is not nil. It reports whether
// the peer responded. A response that carries an error counts too, and leaves the connection usable.
func (s *stream) roundTrip(kind byte, req, resp any, state io.Reader, size int) (responded bool, err error) {
	if err := s.SetDeadline(time.Now().Add(netutil.TimeoutForSize(callTimeout, size))); err != nil {
		return false, err
	}
	_ = s.w.WriteByte(kind) // Flush returns any write error
	err = s.enc.Encode(req)
	if err == nil && state != nil {
		_, err = io.Copy(s.w, state)
	}
	if err == nil {
		err = s.w.Flush()
	}
	rejection := ""
	if err == nil {
		err = s.dec.Decode(&rejection)
	}
	if err == nil {
		err = s.dec.Decode(resp)
	}
	if err == nil && rejection != "" {
		return true, errors.New(rejection)
	}
	return err == nil, err
}

// dial connects to a server, authenticates it, and buffers the preamble.
func (t *Transport) dial(id raft.ServerID, target raft.ServerAddress) (*stream, error) {
	preambleBytes, err := encodePreamble(string(id), t.config.Identity.ClusterID())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(t.ctx, callTimeout)
	defer cancel()
	addr := HostPort(id, target)
	conn, err := t.config.Streams.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if t.config.AuthorizePeer != nil { // Raft attributes responses to id, so the peer must be that server
		if err := t.config.AuthorizePeer(conn, string(id)); err != nil {
			return nil, errors.Join(fmt.Errorf("raftstore: server %s is not at %s: %w", id, addr, err), conn.Close())
		}
	}
	s := &stream{Conn: conn, target: target, w: bufio.NewWriterSize(conn, streamBufferSize)}
	s.unregister = context.AfterFunc(t.ctx, func() { _ = conn.Close() })
	s.enc, s.dec = newCodec(s.w, bufio.NewReader(conn))
	_, err = s.w.Write(preambleBytes) // sent together with the first request
	return s, err
}

// takeIdle removes a connection to target from the pool and returns it, or nil if there is none. It picks the
// most recently used one, so that surplus connections expire.
func (t *Transport) takeIdle(target raft.ServerAddress) *stream {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, s := range slices.Backward(t.idle) {
		if s.target == target {
			t.idle = slices.Delete(t.idle, i, i+1)
			s.idleTimer.Stop()
			return s
		}
	}
	return nil
}

// putIdle returns a connection to the pool. The pool closes it after idleTimeout, which frees its buffers.
func (t *Transport) putIdle(s *stream) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.idle = append(t.idle, s)
	s.idleTimer = time.AfterFunc(idleTimeout, func() {
		t.mu.Lock()
		i := slices.Index(t.idle, s)
		if i >= 0 {
			t.idle = slices.Delete(t.idle, i, i+1)
		}
		t.mu.Unlock()
		if i >= 0 {
			_ = s.Close()
		}
	})
}

// encodePreamble returns the first bytes of a Raft connection: the version, the callee's UUID, and the
// caller's cluster ID, which is empty until it is known. A length byte precedes each string.
//
// The callee closes the connection if it has another UUID or cluster ID. This stops a wiped node at an old
// address, or a node of another cluster, from responding in place of the intended server.
func encodePreamble(uuid, clusterID string) ([]byte, error) {
	if n := max(len(uuid), len(clusterID)); n > math.MaxUint8 {
		return nil, fmt.Errorf("raftstore: UUID or ClusterID has %d bytes, at most %d are allowed", n, math.MaxUint8)
	}
	b := []byte{preambleVersion, byte(len(uuid))} //#nosec G115 -- the length is checked above
	b = append(b, uuid...)
	b = append(b, byte(len(clusterID))) //#nosec G115 -- the length is checked above
	return append(b, clusterID...), nil
}

// readPreamble reads a preamble, and returns an error unless it matches this node's UUID and cluster ID.
func readPreamble(r io.Reader, uuid, clusterID string) error {
	var version [1]byte
	if _, err := io.ReadFull(r, version[:]); err != nil {
		return err
	}
	if version[0] != preambleVersion {
		return fmt.Errorf("raftstore: connection has protocol version %d, but this node supports %d",
			version[0], preambleVersion)
	}
	callee, err := netutil.ReadShortString(r)
	if err != nil {
		return err
	}
	if callee != uuid {
		return fmt.Errorf("raftstore: connection is meant for node %s, but this is node %s", callee, uuid)
	}
	cluster, err := netutil.ReadShortString(r)
	if err != nil {
		return err
	}
	if cluster != "" && clusterID != "" && cluster != clusterID {
		return fmt.Errorf("raftstore: connection is from cluster %s, but this is cluster %s", cluster, clusterID)
	}
	return nil
}
