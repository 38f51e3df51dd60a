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
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

// Kind is the first byte of a stream on the cluster port.
type Kind byte

// The kinds of streams. The values are part of the wire form.
const (
	Raft  Kind = 'R'
	Calls Kind = 'C'
	Link  Kind = 'L'
	Lease Kind = 'l'
	App   Kind = 'A'
)

// kinds are all of them, with their names for logs.
var kinds = map[Kind]string{Raft: "raft", Calls: "calls", Link: "link", Lease: "lease", App: "application"}

// String names the kind for logs.
func (k Kind) String() string { return cmp.Or(kinds[k], fmt.Sprintf("Kind(%#x)", byte(k))) }

const (
	// tagBytes of a ClusterID's SHA-256 tell clusters apart.
	tagBytes = 16
	// backlog is how many streams of one kind may wait for Accept.
	backlog = 64
)

// Network is what the port needs of the machine's network.
type Network interface {
	Listen(addr string) (net.Listener, error)
	DialContext(ctx context.Context, addr string) (net.Conn, error)
}

// Config says where a port listens and whom it lets in. All fields but
// Security, Clear, Door and Limits are required.
type Config struct {
	Network Network
	// Addr is the host:port to listen on.
	Addr string
	// ClusterID tells streams of other clusters apart.
	ClusterID string
	// Security secures every stream; nil leaves them in the clear.
	Security Security
	// Clear takes streams in the clear beside secured ones, and dials so who is not
	// secured: for the time in which the nodes of a cluster get certificates, or lose them.
	Clear bool
	// Door is that of this node's DataDir. Without Security whoever opens a stream must
	// prove that he may read it, as this node does to those that it dials; nil asks for
	// nothing and proves nothing.
	Door *local.Door
	// Limits bound what others can take. A field that is 0 has its default.
	Limits Limits
	Logger *slog.Logger
}

// Port is the cluster port of one node. Its methods may be called concurrently.
type Port struct {
	c        Config
	listener net.Listener
	tag      [tagBytes]byte
	streams  map[Kind]*Streams
	open     *quota      // streams that have said what they are
	foreign  chan string // cap 1: who called from another cluster

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	close  sync.Once
}

// Listen opens the cluster port. The port accepts once Run is called; Close
// releases it.
func Listen(c Config) (*Port, error) {
	l, err := c.Network.Listen(c.Addr)
	if err != nil {
		return nil, fmt.Errorf("peer: listen on RaftAddr %s: "+
			"%w (is another process using it? choose another RaftAddr)", c.Addr, err)
	}
	c.Limits = c.Limits.withDefaults()
	l = strangers.New("RaftAddr", c.Limits.Strangers, c.Logger).Listener(l)
	if c.Security != nil {
		c.Door = nil
	} else if c.Door != nil {
		l = c.Door.Listener(l)
	}
	p := &Port{
		c: c, listener: l, tag: clusterTag(c.ClusterID),
		streams: make(map[Kind]*Streams), open: &quota{each: c.Limits.Streams, held: make(map[string]int)},
		foreign: make(chan string, 1),
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	for k := range kinds {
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

// Run accepts streams until ctx ends or Close is called, and returns after
// every goroutine it started has ended. It returns nil on either.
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

// dispatch secures a stream, reads its preamble and hands it to those who accept
// its kind. All of that has one bound in time.
func (p *Port) dispatch(s *stream) {
	kind, err := p.greet(s)
	caller := p.Far(s).name()
	if err == nil && !p.open.take(caller) {
		err = errors.New("too many open streams from this caller")
	} else if err == nil {
		s.release = func() { p.open.give(caller) }
		strangers.Of(s).Known()
	}
	if err != nil {
		if errors.Is(err, errForeign) {
			select {
			case p.foreign <- s.RemoteAddr().String():
			default: // nobody has looked at the one before
			}
		}
		if !vanished(err) {
			strangers.Of(s).Refuse(strangers.Refused)
			strangers.Of(s).Warn("cluster port refused a stream", err.Error())
		}
		_ = s.Close()
		return
	}
	to := p.streams[kind]
	select {
	case to.conns <- s:
		if p.ctx.Err() != nil {
			_ = to.Close() // the port was closed meanwhile, and has missed this stream
		}
	case <-p.ctx.Done():
		_ = s.Close()
	default:
		strangers.Of(s).Warn("cluster port refused a stream", "nobody accepts "+kind.String()+" streams")
		_ = s.Close()
	}
}

var (
	errNoStream = errors.New("it is not a ClusterKit stream")
	errForeign  = errors.New("it belongs to another cluster")
	errUnproven = errors.New("it does not prove that it may read this node's DataDir: " +
		"run the nodes of a machine with one account, or set TLS, or Insecure, on all of them")
)

// greet is what both sides do before a stream is one: TLS, if the port is
// secured, then the preamble.
func (p *Port) greet(s *stream) (Kind, error) {
	ctx, cancel := context.WithTimeout(p.ctx, p.c.Limits.OpenWithin)
	defer cancel()
	unblock := context.AfterFunc(ctx, func() { _ = s.SetReadDeadline(time.Unix(1, 0)) })
	var pre [1 + tagBytes]byte
	if err := p.hear(ctx, s, pre[:]); err != nil {
		unblock()
		return 0, err
	}
	if !unblock() {
		return 0, context.Cause(ctx) // its deadline may yet be set
	}
	kind := Kind(pre[0])
	if _, ok := p.streams[kind]; !ok {
		return 0, errNoStream
	}
	if p.c.Door != nil && !local.Of(s).Proven() {
		return 0, errUnproven
	}
	if [tagBytes]byte(pre[1:]) != p.tag {
		return 0, errForeign
	}
	return kind, nil
}

// hear secures a stream and reads its preamble.
func (p *Port) hear(ctx context.Context, s *stream, preamble []byte) error {
	secured := p.c.Security != nil
	if p.c.Clear && secured {
		first := make([]byte, 1)
		if _, err := io.ReadFull(s, first); err != nil {
			return err
		}
		secured = first[0] == layers.TLS
		s.Conn = layers.Unread(s.Conn, first)
	}
	if secured {
		if err := s.secure(ctx, p.c.Security); err != nil {
			return err
		}
	}
	_, err := io.ReadFull(s, preamble)
	return err
}

// vanished reports whether a stream just ended, or never began: port scanners
// and health checks do that.
func vanished(err error) bool {
	var timeout net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, context.Canceled) || errors.As(err, &timeout) && timeout.Timeout()
}

// Close stops accepting and closes streams that nobody has accepted. Streams
// that were accepted belong to those who accepted them.
func (p *Port) Close() {
	p.close.Do(func() {
		p.cancel()
		_ = p.listener.Close()
		for _, s := range p.streams {
			_ = s.Close()
		}
	})
}

// Addr returns the address that the port listens on.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// Foreign tells the address of a node of another cluster that has called this
// one: one that nobody has received yet, of all that called.
func (p *Port) Foreign() <-chan string { return p.foreign }

// Streams returns the streams of one kind.
func (p *Port) Streams(k Kind) *Streams { return p.streams[k] }

// Dial opens a stream of the given kind to a node's cluster port. It returns
// when the connection stands, is secured, and the preamble is written; whether
// the other side accepts the cluster, and this node's certificate, shows at the
// first read.
func (p *Port) Dial(ctx context.Context, k Kind, addr string) (net.Conn, error) {
	conn, err := p.connect(ctx, addr)
	if err == nil {
		err = p.introduce(ctx, conn, k)
	}
	if err != nil {
		return nil, fmt.Errorf("peer: %s stream to %s: %w", k, addr, err)
	}
	return conn, nil
}

// introduce proves what is asked for and writes the preamble, or closes the connection.
func (p *Port) introduce(ctx context.Context, conn net.Conn, k Kind) error {
	if p.c.Door != nil {
		if err := local.Prove(ctx, conn); err != nil {
			return err
		}
	}
	deadline, _ := ctx.Deadline()
	_ = conn.SetWriteDeadline(deadline)
	if _, err := conn.Write(append([]byte{byte(k)}, p.tag[:]...)); err != nil {
		_ = conn.Close()
		return err
	}
	_ = conn.SetWriteDeadline(time.Time{})
	return nil
}

// connect opens a connection that is secured as the port is.
func (p *Port) connect(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := p.c.Network.DialContext(ctx, addr)
	if err != nil || p.c.Security == nil {
		return conn, err
	}
	secured := tls.Client(conn, p.c.Security.Client())
	if err = secured.HandshakeContext(ctx); err == nil {
		return p.c.Security.Watch(secured, conn), nil
	}
	_ = conn.Close()
	if p.c.Clear && ctx.Err() == nil {
		return p.c.Network.DialContext(ctx, addr)
	}
	return nil, err
}

// Streams are the streams of one kind, to accept and to dial.
type Streams struct {
	port   *Port
	kind   Kind
	conns  chan net.Conn
	ctx    context.Context // ends with Close, and with the port
	cancel context.CancelFunc
}

// Dial opens a stream to a node's cluster port: see Port.Dial.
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

// Close ends Accept and closes the streams that nobody has accepted. The port stays open.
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
