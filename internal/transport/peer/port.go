package peer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// Kind is the first byte of a stream on the cluster port.
type Kind byte

// The stream kinds. Their values are part of the wire format.
const (
	Raft   Kind = 'R'
	Calls  Kind = 'C'
	Link   Kind = 'L'
	Lease  Kind = 'l'
	App    Kind = 'A'
	Tunnel Kind = 'T'
	Route  Kind = 'H'
)

// kindNames lists every kind, with its name for logs.
var kindNames = map[Kind]string{
	Raft: "raft", Calls: "calls", Link: "link", Lease: "lease", App: "application", Tunnel: "tunnel", Route: "route",
}

// String returns the kind's name for logs.
func (k Kind) String() string { return cmp.Or(kindNames[k], fmt.Sprintf("Kind(%#x)", byte(k))) }

const (
	// tagBytes is the length of the cluster tag, a truncated SHA-256 hash of the ClusterID.
	tagBytes = 16
	// preambleBytes is the length of the kind, the cluster tag and the protocol version.
	preambleBytes = 1 + tagBytes + 1
	// backlog is how many streams of one kind may wait for Accept.
	backlog = 64
)

// Network opens the sockets that the port uses.
type Network interface {
	Listen(addr string) (net.Listener, error)
	DialContext(ctx context.Context, addr string) (net.Conn, error)
}

// Config configures a Port. Network, Addr, ClusterID and Logger are required.
type Config struct {
	Network Network
	// Addr is the host:port to listen on.
	Addr string
	// ClusterID identifies the cluster. The port rejects streams from other clusters.
	ClusterID string
	// Security enables mutual TLS on every stream. If it is nil, streams are plaintext.
	Security Security
	// AllowPlaintext makes a port with Security also accept plaintext streams, and redial in plaintext if a
	// TLS handshake fails. It is meant for a rolling migration to or from TLS.
	AllowPlaintext bool
	// LocalAuth authenticates peers when Security is nil. A dialer must prove that it can read this node's
	// DataDir, and this node gives the same proof when it dials. Nil disables both.
	LocalAuth *localauth.Authenticator
	// Limits bounds the resources that clients can hold. Zero fields take their defaults.
	Limits Limits
	Logger *slog.Logger
}

// Port is the cluster port of one node. Its methods may be called concurrently.
type Port struct {
	config            Config
	listener          net.Listener
	tag               [tagBytes]byte
	streams           map[Kind]*Streams
	quota             *quota // streams that have completed the handshake, except tunnels and routes
	routeQuota        *quota
	tunnelQuota       *quota
	otherClusterCalls chan OtherClusterCall
	warm              warmSet

	ctx       context.Context // canceled by Close
	cancel    context.CancelFunc
	closeOnce sync.Once
}

// Listen opens the cluster port. Run starts accepting streams, and Close releases the port.
func Listen(c Config) (*Port, error) {
	l, err := c.Network.Listen(c.Addr)
	if err != nil {
		return nil, fmt.Errorf("peer: listen on RaftAddr %s: "+
			"%w (is another process using it? choose another RaftAddr)", c.Addr, err)
	}
	c.Limits = c.Limits.withDefaults()
	l = connlimit.NewListener(l, "RaftAddr", c.Limits.Unauthenticated, c.Logger)
	if c.Security != nil {
		c.LocalAuth = nil
	} else if c.LocalAuth != nil {
		l = c.LocalAuth.Listener(l)
	}
	p := &Port{
		config: c, listener: l, tag: clusterTag(c.ClusterID),
		streams: make(map[Kind]*Streams), quota: newQuota(c.Limits.Streams), tunnelQuota: newQuota(c.Limits.Tunnels),
		routeQuota:        newQuota(c.Limits.Routes),
		otherClusterCalls: make(chan OtherClusterCall, otherClusterBacklog),
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	for k := range kindNames {
		s := &Streams{port: p, kind: k, conns: make(chan net.Conn, backlog)}
		s.ctx, s.cancel = context.WithCancel(p.ctx)
		p.streams[k] = s
	}
	return p, nil
}

func clusterTag(clusterID string) [tagBytes]byte {
	sum := sha256.Sum256([]byte("clusterkit\x00" + clusterID))
	return [tagBytes]byte(sum[:])
}

// Run accepts streams until ctx is canceled or Close is called, and then returns nil. It returns an
// error if the listener fails. In both cases it closes the port and waits for its goroutines.
func (p *Port) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, p.Close)
	defer stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer p.Close()
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			if p.ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("peer: accept: %w", err)
		}
		wg.Go(func() { p.dispatch(&stream{Conn: conn, release: func() {}}) })
	}
}

// dispatch performs the handshake on an inbound stream, charges the caller's quota, and queues the
// stream for the consumer of its kind. It closes the stream if any step fails.
func (p *Port) dispatch(s *stream) {
	connlimit.Of(s).Meter(connlimit.FreeBytes)
	kind, err := p.handshake(s)
	caller := p.RemoteCaller(s).quotaKey()
	slots := p.quota
	switch kind {
	case Tunnel:
		slots = p.tunnelQuota
	case Route:
		slots = p.routeQuota
		caller = "" // All callers share this quota.
	}
	if err == nil && !slots.acquire(caller) {
		err = errors.New("too many open streams from this caller")
	} else if err == nil {
		s.release = func() { slots.release(caller) }
		connlimit.Of(s).MarkAuthenticated()
	}
	if err == nil && kind == warmKind {
		kind, err = p.awaitUse(s)
	}
	if err != nil {
		if other, ok := errors.AsType[otherClusterError](err); ok {
			select {
			case p.otherClusterCalls <- other.call:
			default:
			}
		}
		if certs.IsDistrust(err) {
			err = fmt.Errorf("the caller has a different secret or CA: give all nodes the same (%w)", err)
		}
		if !isDisconnect(err) && !errors.Is(err, errOwnRecall) {
			connlimit.Of(s).CountRefusal()
			connlimit.Of(s).Warn("cluster port refused a stream", err.Error())
		}
		if errors.Is(err, version.ErrIncompatible) {
			p.refuseVersion(s)
		}
		_ = s.Close()
		return
	}
	consumer := p.streams[kind]
	select {
	case consumer.conns <- s:
		if p.ctx.Err() != nil {
			_ = consumer.Close() // Port.Close may have drained the queue before this stream arrived
		}
	case <-p.ctx.Done():
		_ = s.Close()
	default:
		connlimit.Of(s).Warn("cluster port refused a stream", "the "+kind.String()+" backlog is full")
		_ = s.Close()
	}
}

var (
	errUnknownKind     = errors.New("not a ClusterKit stream")
	errUnauthenticated = errors.New("the caller did not prove that it can read this node's DataDir: " +
		"run all nodes on a machine as the same OS user, or set Security.Secret on all of them")
)

// expiredDeadline is a time in the past. Setting it as a deadline interrupts a blocked read.
var expiredDeadline = time.Unix(1, 0)

// handshake authenticates an inbound stream and validates its preamble, within the handshake timeout.
// It returns the stream's kind.
func (p *Port) handshake(s *stream) (Kind, error) {
	ctx, cancel := context.WithTimeout(p.ctx, p.config.Limits.HandshakeTimeout)
	defer cancel()
	var preamble [preambleBytes]byte
	var recalled MemberTag
	err := netutil.Handshake(ctx, s.Conn, func() error {
		err := p.readPreamble(ctx, s, preamble[:])
		if err == nil && Kind(preamble[0]) == recallKind {
			_, err = io.ReadFull(s, recalled[:])
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	kind := Kind(preamble[0])
	if _, ok := p.streams[kind]; !ok && kind != recallKind && kind != warmKind {
		return 0, errUnknownKind
	}
	if p.config.LocalAuth != nil && !localauth.Of(s).Authenticated() {
		return 0, errUnauthenticated
	}
	if tag := [tagBytes]byte(preamble[1:]); tag != p.tag {
		return 0, otherClusterError{OtherClusterCall{From: s.RemoteAddr().String(), Cluster: tag, Recalled: recalled}}
	}
	if kind == recallKind {
		return 0, errOwnRecall
	}
	return kind, supportedVersions.Check("the caller uses "+protocolName+" in version", int(preamble[1+tagBytes]))
}

// readPreamble performs the TLS handshake, if the stream uses TLS, and reads the preamble.
func (p *Port) readPreamble(ctx context.Context, s *stream, preamble []byte) error {
	secured := p.config.Security != nil
	if p.config.AllowPlaintext && secured {
		first := make([]byte, 1)
		if _, err := io.ReadFull(s, first); err != nil {
			return err
		}
		secured = first[0] == netutil.TLSHandshakeByte
		s.Conn = netutil.WithPrefix(s.Conn, first)
	}
	if secured {
		if err := s.startTLS(ctx, p.config.Security); err != nil {
			return err
		}
	}
	_, err := io.ReadFull(s, preamble)
	return err
}

// isDisconnect reports whether err means that the client disconnected or timed out. Port scanners and
// health checks do that routinely, so it is not logged.
func isDisconnect(err error) bool {
	var timeout net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, netutil.ErrReset) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, context.Canceled) || (errors.As(err, &timeout) && timeout.Timeout())
}

// Close stops accepting and closes the queued streams and the warm connections. Consumers must close the streams
// that they accepted.
func (p *Port) Close() {
	p.closeOnce.Do(func() {
		p.cancel()
		_ = p.listener.Close()
		p.warm.closeAllExcept(nil)
		for _, s := range p.streams {
			_ = s.Close()
		}
	})
}

// Addr returns the address that the port listens on.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// Streams returns the listener and dialer for one kind of stream.
func (p *Port) Streams(k Kind) *Streams { return p.streams[k] }

// Dial opens a stream of the given kind to a node's cluster port. It returns after it has connected,
// authenticated and written the preamble. If the remote node rejects the cluster tag or this node's
// certificate, the first read fails. If it does not support the protocol version, the error of that read is
// version.ErrIncompatible. Dial uses a connection from KeepWarm if there is one.
func (p *Port) Dial(ctx context.Context, k Kind, addr string) (net.Conn, error) {
	if conn := p.useWarm(k, addr); conn != nil {
		return conn, nil
	}
	conn, err := p.connect(ctx, addr)
	if err == nil {
		err = p.writePreamble(ctx, conn, k)
	}
	if err != nil {
		return nil, fmt.Errorf("peer: %s stream to %s: %w", k, addr, err)
	}
	return &dialedStream{Conn: conn}, nil
}

// writePreamble performs local authentication, if it is enabled, and writes the preamble. On error the
// connection is closed.
func (p *Port) writePreamble(ctx context.Context, conn net.Conn, k Kind) error {
	if p.config.LocalAuth != nil {
		if err := localauth.Authenticate(ctx, conn); err != nil {
			return err
		}
	}
	deadline, _ := ctx.Deadline()
	_ = conn.SetWriteDeadline(deadline)
	if _, err := conn.Write(p.preamble(k)); err != nil {
		_ = conn.Close()
		return err
	}
	_ = conn.SetWriteDeadline(time.Time{})
	return nil
}

// preamble returns the first bytes of a stream. Their layout is the same in all protocol versions.
func (p *Port) preamble(k Kind) []byte {
	return append(append([]byte{byte(k)}, p.tag[:]...), protocolVersion)
}

// connect dials addr and performs the TLS handshake if the port uses TLS.
func (p *Port) connect(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := p.config.Network.DialContext(ctx, addr)
	if err != nil || p.config.Security == nil {
		return conn, err
	}
	secured := tls.Client(conn, p.config.Security.ClientConfig())
	err = secured.HandshakeContext(ctx)
	if err == nil {
		return p.config.Security.Watch(secured, conn), nil
	}
	_ = conn.Close()
	if p.config.AllowPlaintext && ctx.Err() == nil {
		return p.config.Network.DialContext(ctx, addr)
	}
	return nil, err
}

// Streams accepts and dials the streams of one kind. It implements net.Listener.
type Streams struct {
	port   *Port
	kind   Kind
	conns  chan net.Conn
	ctx    context.Context // canceled when the Streams or its port is closed
	cancel context.CancelFunc
}

// Dial opens a stream to a node's cluster port. See Port.Dial.
func (s *Streams) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return s.port.Dial(ctx, s.kind, addr)
}

// Accept implements net.Listener.
func (s *Streams) Accept() (net.Conn, error) {
	select {
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	case c := <-s.conns:
		return c, nil
	}
}

// Addr returns the address of the port.
func (s *Streams) Addr() net.Addr { return s.port.Addr() }

// Close unblocks Accept and closes the queued streams. The port stays open.
func (s *Streams) Close() error {
	s.cancel()
	for {
		select {
		case c := <-s.conns:
			_ = c.Close()
		default:
			return nil
		}
	}
}
