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
)

const (
	// backlog is how many streams of one protocol may wait for Accept.
	backlog = 64
	// Within is how long both sides have until the stream is the application's.
	Within = 5 * time.Second
	// Path is where programs outside the cluster ask a node's HTTP API for a stream, and
	// Upgrade what they ask for.
	Path, Upgrade = "/streams", "clusterkit-stream"
)

// The answers to a greeting. The values are part of the wire form.
const (
	taken     byte = 1
	unknown   byte = 2 // nobody listens for the protocol
	busy      byte = 3 // too many wait for Accept
	elsewhere byte = 4 // this is another node
	stranger  byte = 5 // the dialer is not who it says
)

// ErrNotTaken means that the other node was reached and does not take the
// stream. The text says why.
var ErrNotTaken = errors.New("the node does not take the stream")

// ErrNoListener, with ErrNotTaken, is one reason.
var ErrNoListener = errors.New("its program does not listen for the protocol, or not yet")

var refusals = map[byte]error{
	unknown:   ErrNoListener,
	busy:      errors.New("too many streams wait for its Accept"),
	elsewhere: errors.New("another node has its address by now"),
	stranger:  errors.New("this node's certificate is for another NodeID"),
}

// Stream is a connection between two nodes.
type Stream struct {
	net.Conn
	node string
}

// NodeID returns the node at the other end.
func (s *Stream) NodeID() string { return s.node }

// NetConn returns the connection below.
func (s *Stream) NetConn() net.Conn { return s.Conn }

// Greet has the node at the other end of a connection take a stream, or closes
// it. Errors: ErrNotTaken, that of ctx, and those of the network.
func Greet(ctx context.Context, conn net.Conn, protocol, from, to string) (*Stream, error) {
	answer := make([]byte, 1)
	err := during(ctx, conn, func() error {
		var b []byte
		for _, s := range []string{protocol, from, to} {
			b = append(append(b, byte(len(s))), s...) //#nosec G115 -- protocols and NodeIDs are short
		}
		if _, err := conn.Write(b); err != nil {
			return err
		}
		_, err := io.ReadFull(conn, answer)
		return err
	})
	if err == nil && answer[0] != taken {
		err = fmt.Errorf("%w: %w", ErrNotTaken, cmp.Or(refusals[answer[0]], errors.ErrUnsupported))
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return &Stream{conn, to}, nil
}

// during calls f, whose use of the connection fails when ctx ends.
func during(ctx context.Context, conn net.Conn, f func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	err := f()
	if !stop() {
		return context.Cause(ctx) // its deadline may yet be set
	}
	return err
}

// Switch hands streams to those who listen for their protocol. The zero value is
// ready; its methods may be called concurrently.
type Switch struct {
	mu        sync.Mutex
	listeners map[string]*listener
}

// Listen returns the listener for a protocol. It is false if there is one already.
// A listener outlives Run; Close makes room for another.
func (s *Switch) Listen(protocol string) (net.Listener, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listeners[protocol] != nil {
		return nil, false
	}
	if s.listeners == nil {
		s.listeners = make(map[string]*listener)
	}
	l := &listener{protocol: protocol, conns: make(chan *Stream, backlog)}
	l.withdraw = sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.listeners, protocol)
		close(l.conns) // hand sends under the lock, and only to those that it finds
	})
	s.listeners[protocol] = l
	return l, true
}

// Run greets the streams that a listener accepts, until ctx ends, and closes
// all listeners for protocols then. Speaks says why a connection does not speak for a node.
func (s *Switch) Run(
	ctx context.Context, from net.Listener, self string, speaks func(conn net.Conn, nodeID string) error,
) error {
	var greeted sync.WaitGroup
	defer greeted.Wait()
	defer s.Close()
	defer context.AfterFunc(ctx, func() { _ = from.Close() })()
	for {
		conn, err := from.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			return err
		}
		greeted.Go(func() { s.Take(ctx, conn, self, speaks) })
	}
}

// Take greets one stream, as Run does, and returns when the application has it or it is
// closed.
func (s *Switch) Take(ctx context.Context, conn net.Conn, self string, speaks func(net.Conn, string) error) {
	ctx, cancel := context.WithTimeout(ctx, Within)
	defer cancel()
	err := during(ctx, conn, func() error {
		var said [3]string
		for i := range said {
			n := make([]byte, 1)
			if _, err := io.ReadFull(conn, n); err != nil {
				return err
			}
			b := make([]byte, n[0])
			if _, err := io.ReadFull(conn, b); err != nil {
				return err
			}
			said[i] = string(b)
		}
		protocol, from, to := said[0], said[1], said[2]
		switch {
		case to != self:
			return refuse(conn, elsewhere)
		case speaks(conn, from) != nil:
			return refuse(conn, stranger)
		}
		return s.hand(protocol, &Stream{conn, from})
	})
	if err != nil {
		_ = conn.Close()
	}
}

func refuse(conn net.Conn, answer byte) error {
	_, err := conn.Write([]byte{answer})
	return errors.Join(ErrNotTaken, err)
}

// hand gives a stream to whoever listens for its protocol, and whose Accept answers.
func (s *Switch) hand(protocol string, to *Stream) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listeners[protocol]
	if l == nil {
		return refuse(to, unknown)
	}
	select {
	case l.conns <- to:
		return nil
	default:
		return refuse(to, busy)
	}
}

// Close closes all listeners.
func (s *Switch) Close() {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.listeners))
	s.mu.Unlock()
	for _, l := range all {
		_ = l.Close()
	}
}

type listener struct {
	protocol string
	conns    chan *Stream // wait for Accept
	withdraw func()       // closes conns: no more come
}

// Accept returns the next Stream.
func (l *listener) Accept() (net.Conn, error) {
	for c := range l.conns {
		if _, err := c.Write([]byte{taken}); err == nil {
			return c, nil
		}
		_ = c.Close() // it was too late
	}
	return nil, net.ErrClosed
}

// Close refuses what nobody has accepted. Streams that were accepted stay open.
func (l *listener) Close() error {
	l.withdraw()
	for c := range l.conns {
		_ = refuse(c, unknown)
		_ = c.Close()
	}
	return nil
}

// Addr names the protocol: the address is that of the cluster port.
func (l *listener) Addr() net.Addr { return protocolAddr(l.protocol) }

type protocolAddr string

func (protocolAddr) Network() string  { return "clusterkit" }
func (a protocolAddr) String() string { return string(a) }
