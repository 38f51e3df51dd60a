package connlimit

import (
	"maps"
	"net"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	// FreeBytes is how much of a TLS handshake, or of an HTTP header, is not charged. A handshake with a post-quantum
	// key share and three RSA-4096 certificates has 6 KiB.
	FreeBytes = 8 << 10
	// MemoryPerByte is the charge for each further byte. Its buffer grows by doubling, and so does Go's heap.
	MemoryPerByte = 4
	// sendBufferBytes is the size of the kernel send buffer that LimitSendBuffer requests.
	sendBufferBytes = 128 << 10
)

// Conn is a connection that a [Listener] accepted. It is safe for concurrent use.
// A nil *Conn stands for a connection that no Listener limits. Every method may be called on a nil
// *Conn, except NetConn and the methods of net.Conn.
type Conn struct {
	net.Conn
	listener      *Listener
	pool          *Listener // listener or its secondary pool; guarded by listener.mu
	source        *source
	lastActive    atomic.Uint64 // listener.clock at the last read or write
	unpaid        atomic.Int64  // bytes read but not charged, less the free ones of Meter
	authenticated atomic.Bool
	bytes         int // estimated memory, 0 once untracked; guarded by listener.mu

	holdMu  sync.Mutex
	release func() // the result of Hold, or nil
	closed  bool
}

// Of returns the *Conn inside conn, or nil if there is none. It unwraps conn through NetConn methods,
// such as that of tls.Conn.
func Of(conn net.Conn) *Conn {
	c, _ := netutil.Find[*Conn](conn)
	return c
}

// NetConn returns the wrapped connection.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// MarkAuthenticated exempts the connection from the limit and from eviction.
func (c *Conn) MarkAuthenticated() {
	if c != nil && !c.authenticated.Swap(true) {
		c.untrack()
	}
}

// Hold counts the connection toward a limit of the caller. It calls acquire unless an earlier call has succeeded,
// and returns its error. Release or Close calls the function that acquire has returned.
func (c *Conn) Hold(acquire func() (release func(), _ error)) (err error) {
	if c == nil {
		return nil
	}
	c.holdMu.Lock()
	defer c.holdMu.Unlock()
	if c.release == nil && !c.closed {
		c.release, err = acquire()
	}
	return err
}

// Release undoes Hold.
func (c *Conn) Release() {
	if c == nil {
		return
	}
	c.holdMu.Lock()
	defer c.holdMu.Unlock()
	if c.release != nil {
		c.release()
		c.release = nil
	}
}

// Limited reports whether c came from a Listener and is still unauthenticated.
func (c *Conn) Limited() bool { return c != nil && !c.authenticated.Load() }

// Meter makes Read charge all but the next free bytes, until the next call. Read charges bytes only when the server
// asks for more, because the read that completes a handshake may also bring the start of a request.
func (c *Conn) Meter(free int) {
	if c != nil {
		c.unpaid.Store(-int64(free))
	}
}

// Charge records that the server holds n more bytes until the connection closes. A negative n refunds an earlier
// charge. Every 16 KiB count as one more connection, so Charge may evict connections, including c.
func (c *Conn) Charge(n int) {
	if n == 0 || !c.Limited() {
		return
	}
	c.listener.mu.Lock()
	pool := c.pool
	if c.bytes > 0 {
		pool.chargeLocked(c, n)
	}
	c.listener.mu.Unlock()
	pool.enforceLimit()
}

// MoveToSecondaryPool counts the connection toward the limit of [Listener.WithSecondaryPool] from now on. A connection
// evicts only those of its own pool. The call does nothing if the listener has no such pool, or if the connection is
// closed or authenticated.
func (c *Conn) MoveToSecondaryPool() {
	if c == nil || c.listener.secondary == nil {
		return
	}
	secondary := c.listener.secondary
	c.listener.mu.Lock()
	moves := c.pool != secondary && c.bytes > 0
	if bytes := c.bytes; moves {
		c.pool.removeLocked(c)
		secondary.trackLocked(c, bytes)
	}
	c.listener.mu.Unlock()
	if moves {
		secondary.enforceLimit()
	}
}

// LimitSendBuffer limits the kernel's send buffer to 128 KiB, so that a client that does not read
// cannot hold megabytes. It suits request-response protocols, but would slow down bulk transfers.
func (c *Conn) LimitSendBuffer() {
	if c == nil {
		return
	}
	if socket, ok := c.Conn.(interface{ SetWriteBuffer(int) error }); ok {
		_ = socket.SetWriteBuffer(sendBufferBytes) // on failure the system default applies
	}
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	if c.unpaid.Load() > 0 {
		c.Charge(MemoryPerByte * int(c.unpaid.Swap(0)))
	}
	n, err := c.Conn.Read(b)
	c.unpaid.Add(int64(n))
	c.recordActivity(n)
	return n, err
}

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.recordActivity(n)
	return n, err
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.holdMu.Lock()
	c.closed = true
	c.holdMu.Unlock()
	c.Release()
	c.untrack()
	return c.Conn.Close()
}

func (c *Conn) recordActivity(transferred int) {
	if transferred > 0 && c.Limited() {
		c.lastActive.Store(c.listener.clock.Add(1))
	}
}

func (c *Conn) untrack() {
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.pool.removeLocked(c)
}

// CountRefusal records a failed handshake in [Refusals]. The caller closes the connection.
func (c *Conn) CountRefusal() {
	if c != nil {
		addRefusals(c.listener.name, reasonRefused, 1)
	}
}

// Warn logs a warning about the connection, unless its listener has logged one in the last 10 seconds.
func (c *Conn) Warn(msg, reason string) {
	if c != nil {
		c.listener.warn(msg, "remote", c.RemoteAddr().String(), "reason", reason)
	}
}

// Refusal identifies a counter of refused or evicted connections.
type Refusal struct {
	Port   string // the name of the listener
	Reason string // "refused", "full" or "files"
}

const (
	reasonRefused = "refused" // the handshake failed
	reasonFull    = "full"    // evicted at the connection limit
	reasonFiles   = "files"   // evicted because of the open-file limit
)

var (
	refusalsMu sync.Mutex
	refusals   = make(map[Refusal]uint64)
)

// Refusals returns a copy of the counters of all listeners in this process.
func Refusals() map[Refusal]uint64 {
	refusalsMu.Lock()
	defer refusalsMu.Unlock()
	return maps.Clone(refusals)
}

func addRefusals(port, reason string, n uint64) {
	refusalsMu.Lock()
	defer refusalsMu.Unlock()
	refusals[Refusal{port, reason}] += n
}
