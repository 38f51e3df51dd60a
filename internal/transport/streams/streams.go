package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	// backlog is how many streams of one protocol may wait for Accept.
	backlog = 64
	// HandshakeTimeout is the time limit for the handshake.
	HandshakeTimeout = 5 * time.Second
	// Path is the HTTP endpoint at which programs outside the cluster request a stream.
	Path = "/streams"
	// Upgrade is the value of the Upgrade header in that request.
	Upgrade = "clusterkit-stream"
	// ClusterHeader is an optional header of any request. The node refuses the request unless it belongs to
	// the cluster with this ID.
	ClusterHeader = "Clusterkit-Cluster-Id"
)

// handshakeVersion is the last byte of the dialer's handshake. The bytes up to it are the same in all versions, so
// that a node can read them and refuse the version.
const handshakeVersion = 1

// supportedVersions contains the versions of the handshake that a node accepts.
var supportedVersions = version.Only(handshakeVersion)

// The status codes of the handshake. The values are part of the wire format.
const (
	statusAccepted         byte = 1
	statusNoListener       byte = 2 // no listener is registered for the protocol
	statusBacklogFull      byte = 3 // too many streams are waiting for Accept
	statusWrongNode        byte = 4 // the acceptor is not the target node
	statusIdentityMismatch byte = 5 // the dialer's credentials do not match its source NodeID
	statusDenied           byte = 6 // the role of a client does not include the protocol
	statusIncompatible     byte = 7 // the version is not supported; the acceptor's range of versions follows
)

// ErrRejected means that the remote node was reached but rejected the stream. It is wrapped together
// with the reason.
var ErrRejected = errors.New("the node rejected the stream")

// ErrNoListener is the rejection reason when the remote program does not listen for the protocol.
var ErrNoListener = errors.New("its program does not listen for the protocol, or not yet")

var rejectionErrors = map[byte]error{
	statusNoListener:       ErrNoListener,
	statusBacklogFull:      errors.New("its accept backlog is full"),
	statusWrongNode:        errors.New("another node now has its address"),
	statusIdentityMismatch: errors.New("this node's certificate is for another NodeID"),
	statusDenied: fmt.Errorf("%w: the client's role may not use the protocol: "+
		"add Grants for tables, or Streams for other protocols", access.ErrDenied),
}

// Stream is a connection between two nodes.
type Stream struct {
	net.Conn
	node string
}

// NodeID returns the ID of the remote node.
func (s *Stream) NodeID() string { return s.node }

// NetConn returns the wrapped connection.
func (s *Stream) NetConn() net.Conn { return s.Conn }

// Open runs the dialer's side of the handshake on conn. from and to are the NodeIDs of the dialer and
// the target. It blocks until the remote application accepts the stream. On failure it closes conn and
// returns a rejection, a network error, or the cause of ctx. The reason of a rejection may be
// version.ErrIncompatible.
func Open(ctx context.Context, conn net.Conn, protocol, from, to string) (*Stream, error) {
	err := netutil.Handshake(ctx, conn, func() error {
		var b []byte
		for _, s := range []string{protocol, from, to} {
			b = append(append(b, byte(len(s))), s...) //#nosec G115 -- protocols and NodeIDs are short
		}
		if _, err := conn.Write(append(b, handshakeVersion)); err != nil {
			return err
		}
		return readStatus(conn)
	})
	if err != nil {
		return nil, err
	}
	return &Stream{conn, to}, nil
}

// readStatus reads the acceptor's response, and returns nil if it has accepted the stream.
func readStatus(conn net.Conn) error {
	var status [1]byte
	if _, err := io.ReadFull(conn, status[:]); err != nil {
		return err
	}
	switch status[0] {
	case statusAccepted:
		return nil
	case statusIncompatible:
		var remote [version.EncodedBytes]byte
		if _, err := io.ReadFull(conn, remote[:]); err != nil {
			return err
		}
		reason := supportedVersions.Mismatch("the stream handshake", version.DecodeRange(remote))
		return fmt.Errorf("%w: %w", ErrRejected, reason)
	}
	return fmt.Errorf("%w: %w", ErrRejected, cmp.Or(rejectionErrors[status[0]], errors.ErrUnsupported))
}

// Mux dispatches incoming streams to the listener for their protocol. The zero value is ready
// to use. It is safe for concurrent use.
type Mux struct {
	mu        sync.Mutex
	listeners map[string]*listener
}

// Listen registers and returns the listener for a protocol. It returns false if the protocol already
// has one. Listen may be called before Run. Closing the listener frees the protocol name.
func (m *Mux) Listen(protocol string) (net.Listener, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listeners[protocol] != nil {
		return nil, false
	}
	if m.listeners == nil {
		m.listeners = make(map[string]*listener)
	}
	l := &listener{protocol: protocol, conns: make(chan *Stream, backlog)}
	l.unregister = sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.listeners, protocol)
		close(l.conns) // safe: enqueue sends under the lock, and only to registered listeners
	})
	m.listeners[protocol] = l
	return l, true
}

// Run accepts connections from source and runs the handshake on each. When ctx is done or source fails,
// it closes all protocol listeners and returns. self is the ID of this node. verifyIdentity returns an
// error if conn is not authorized to act as the given node.
func (m *Mux) Run(
	ctx context.Context, source net.Listener, self string, verifyIdentity func(conn net.Conn, nodeID string) error,
) error {
	var handshakes sync.WaitGroup
	defer handshakes.Wait()
	defer m.Close()
	defer context.AfterFunc(ctx, func() { _ = source.Close() })()
	for {
		conn, err := source.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			return err
		}
		handshakes.Go(func() { m.ServeConn(ctx, conn, self, verifyIdentity) })
	}
}

// ServeConn runs the acceptor's side of the handshake on one connection, with the same parameters as Run.
// It returns once the stream is queued for Accept, or has been rejected and closed.
func (m *Mux) ServeConn(ctx context.Context, conn net.Conn, self string, verifyIdentity func(net.Conn, string) error) {
	ctx, cancel := context.WithTimeout(ctx, HandshakeTimeout)
	defer cancel()
	// The dialer reports a failed handshake.
	_ = netutil.Handshake(ctx, conn, func() error {
		var fields [3]string
		for i := range fields {
			var err error
			if fields[i], err = netutil.ReadShortString(conn); err != nil {
				return err
			}
		}
		protocol, from, to := fields[0], fields[1], fields[2]
		var spoken [1]byte
		if _, err := io.ReadFull(conn, spoken[:]); err != nil {
			return err
		}
		switch {
		case !supportedVersions.Contains(int(spoken[0])):
			return reject(conn, supportedVersions.Append([]byte{statusIncompatible})...)
		case to != self:
			return reject(conn, statusWrongNode)
		case verifyIdentity(conn, from) != nil:
			return reject(conn, statusIdentityMismatch)
		case !access.OfConn(conn).CanOpen(protocol):
			return reject(conn, statusDenied)
		}
		return m.enqueue(protocol, &Stream{conn, from})
	})
}

// reject sends a rejection status and its details to the dialer. It always returns an error that wraps ErrRejected.
func reject(conn net.Conn, response ...byte) error {
	_, err := conn.Write(response)
	return errors.Join(ErrRejected, err)
}

// enqueue queues a stream for the listener of its protocol. Accept sends the status later.
func (m *Mux) enqueue(protocol string, stream *Stream) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.listeners[protocol]
	if l == nil {
		return reject(stream, statusNoListener)
	}
	select {
	case l.conns <- stream:
		return nil
	default:
		return reject(stream, statusBacklogFull)
	}
}

// Close closes all listeners.
func (m *Mux) Close() {
	m.mu.Lock()
	all := slices.Collect(maps.Values(m.listeners))
	m.mu.Unlock()
	for _, l := range all {
		_ = l.Close()
	}
}

type listener struct {
	protocol   string
	conns      chan *Stream // streams waiting for Accept
	unregister func()       // removes the listener and closes conns; idempotent
}

// Accept returns the next Stream.
func (l *listener) Accept() (net.Conn, error) {
	for c := range l.conns {
		if _, err := c.Write([]byte{statusAccepted}); err == nil {
			return c, nil
		}
		_ = c.Close() // the dialer has disconnected or timed out
	}
	return nil, net.ErrClosed
}

// Close rejects the queued streams. Accepted streams stay open.
func (l *listener) Close() error {
	l.unregister()
	for c := range l.conns {
		_ = reject(c, statusNoListener)
		_ = c.Close()
	}
	return nil
}

// Addr returns the protocol name, because the listener has no network address of its own.
func (l *listener) Addr() net.Addr { return protocolAddr(l.protocol) }

type protocolAddr string

func (protocolAddr) Network() string  { return "clusterkit" }
func (a protocolAddr) String() string { return string(a) }
