package strangers

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// Conn is an accepted connection. It is a stranger's until Known or Close.
type Conn struct {
	net.Conn
	room  *Room
	from  netip.Addr
	heard atomic.Uint64 // the room's turn when something came or went last
	// brought is what was read since the last answer, as far as it does not weigh yet;
	// kept is what does.
	brought, kept atomic.Int64
	known         atomic.Bool
	carries       atomic.Bool // a large answer, see Carry

	// Guarded by room.mu.
	host   *host
	weight int
	at     int // its place in room.in; -1 when it is not there any more
	large  large
}

// Of returns the accepted connection that lies below others which have a NetConn
// method, as those of TLS; nil when there is none.
func Of(conn net.Conn) *Conn {
	c, _ := layers.Find[*Conn](conn)
	return c
}

// NetConn returns the connection below.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// SendBuffer is what the kernel may hold of answers that are not read.
const SendBuffer = 128 << 10

// Narrow has the kernel hold no more than SendBuffer, where it would hold megabytes. It
// is for those who ask for answers, and not for streams between nodes.
func (c *Conn) Narrow() {
	if b, ok := c.Conn.(interface{ SetWriteBuffer(int) error }); ok {
		_ = b.SetWriteBuffer(SendBuffer) // otherwise it is the system's
	}
}

// Known says that whoever is at the other end has proved who it is: what it costs
// is not a stranger's any more. It does nothing on nil.
func (c *Conn) Known() {
	if c != nil && !c.known.Swap(true) {
		c.leave()
	}
}

// IsKnown reports whether Known was called. It is true of nil, on which nobody's costs
// are counted.
func (c *Conn) IsKnown() bool { return c == nil || c.known.Load() }

// Weigh says that the connection costs so many bytes more than a silent one, or less.
// It may be closed for that. What it has brought since it was answered, and a large
// answer that it does not take, weigh by themselves.
func (c *Conn) Weigh(bytes int) {
	c.room.mu.Lock()
	if c.at >= 0 {
		c.room.weigh(c, bytes)
	}
	c.room.mu.Unlock()
	c.room.relieve()
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.stir(n)
	if !c.known.Load() && c.brought.Add(int64(n)) > Weight {
		more := c.brought.Swap(0)
		c.kept.Add(more)
		c.Weigh(int(more))
	}
	return n, err
}

// Write implements net.Conn. A large answer that has no place weighs until the other end
// has taken it.
func (c *Conn) Write(b []byte) (written int, err error) {
	c.brought.Store(0)
	if kept := c.kept.Swap(0); kept > 0 {
		c.Weigh(-int(kept))
	}
	if len(b) <= Large || c.known.Load() {
		return c.write(b)
	}
	if !c.carries.Load() {
		c.Weigh(len(b))
		defer c.Weigh(-len(b))
	}
	for piece := range slices.Chunk(b, Large) { // whole, nobody would see that some of it is taken
		n, err := c.write(piece)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *Conn) write(b []byte) (int, error) {
	if c.carries.Load() {
		c.room.writes(c)
	}
	n, err := c.Conn.Write(b)
	c.stir(n)
	return n, err
}

// stir notes that the connection is not silent.
func (c *Conn) stir(n int) {
	if n > 0 && !c.known.Load() {
		c.heard.Store(c.room.turn.Add(1))
	}
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.leave()
	return c.Conn.Close()
}

func (c *Conn) leave() {
	c.room.mu.Lock()
	defer c.room.mu.Unlock()
	c.room.leave(c)
}

const (
	// acceptAgain and acceptAgainMax bound the pause after an error of Accept.
	acceptAgain    = 5 * time.Millisecond
	acceptAgainMax = time.Second
)

// Listener returns a listener whose connections are strangers of the room, each a
// *Conn. Its Accept fails when the listener is closed, and never otherwise: out of
// files or of memory, or after a connection that died meanwhile, it goes on.
func (r *Room) Listener(l net.Listener) net.Listener {
	ctx, end := context.WithCancel(context.Background())
	return &listener{Listener: l, room: r, ctx: ctx, end: end}
}

type listener struct {
	net.Listener
	room *Room
	ctx  context.Context // ends with Close
	end  context.CancelFunc
}

func (l *listener) Accept() (net.Conn, error) {
	for pause := acceptAgain; ; pause = min(2*pause, acceptAgainMax) {
		conn, err := l.Listener.Accept()
		if err == nil {
			return l.room.Enter(conn), nil
		}
		if l.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return nil, net.ErrClosed
		}
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) {
			l.room.spare()
		}
		if suppressed, say := l.room.say(); say {
			l.room.logger.Warn("cannot accept connections, retrying",
				"at", l.room.name, "error", err, "suppressed", suppressed)
		}
		wakeup.Sleep(l.ctx, pause)
	}
}

func (l *listener) Close() error {
	l.end()
	return l.Listener.Close()
}

// spare closes the connection that goes first, if there is any, for its file.
func (r *Room) spare() {
	r.mu.Lock()
	if len(r.in) == 0 {
		r.mu.Unlock()
		return
	}
	c := r.longestSilent()
	r.leave(c)
	r.mu.Unlock()
	_ = c.Conn.Close()
	c.Refuse(Files)
}

type connKey struct{}

// Context is the ConnContext of an http.Server on a Listener of a Room, for From.
func Context(ctx context.Context, conn net.Conn) context.Context {
	if c := Of(conn); c != nil {
		return context.WithValue(ctx, connKey{}, c)
	}
	return ctx
}

// From returns the connection that a request came on; nil when it came by no Room.
func From(r *http.Request) *Conn {
	c, _ := r.Context().Value(connKey{}).(*Conn)
	return c
}
