// Package connlimit limits the unauthenticated connections of a listener.
//
// Suppose that the limit is 2,048, that one host has opened that many connections, and that a cluster
// member now connects. A listener that refused new connections would lock the member out. This one
// accepts it, and makes space: it evicts the longest-idle connection of the source address that uses
// the most capacity, which is the flooding host. The member then authenticates. From then on its
// connection does not count toward the limit, and is never evicted. TestStages lists the bounds of all ports.
package connlimit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// connBytes estimates the memory of an idle connection: its goroutine and its buffers.
	connBytes = 16 << 10
	// fileLimitDivisor limits a listener to one eighth of the open-file limit. A node has up to four
	// listeners and two such limits for the application's requests, so a quarter of the files remain for
	// storage and authenticated connections.
	fileLimitDivisor = 8
	// minConns is the connection limit under a very low open-file limit.
	minConns = 4
	// logInterval is the minimum time between two warnings of a listener.
	logInterval = 10 * time.Second
	// minBackoff and maxBackoff bound the pause after a failed accept, as in net/http.
	minBackoff = 5 * time.Millisecond
	maxBackoff = time.Second
)

// Listener is a net.Listener that limits its unauthenticated connections. It is safe for concurrent use.
type Listener struct {
	net.Listener
	name      string
	maxConns  int
	fileLimit func() int
	logger    *slog.Logger
	warnings  rate.Sometimes
	secondary *Listener       // accepts nothing; nil without WithSecondaryPool
	ctx       context.Context // canceled by Close
	cancel    context.CancelFunc
	clock     atomic.Uint64 // logical time; advances with every accept, read and write

	mu      *sync.Mutex // shared with the secondary pool, so that a connection moves atomically
	conns   []*Conn     // the open, unauthenticated connections
	bytes   int         // the sum of Conn.bytes over conns
	sources map[netip.Addr]*source
}

// source is the usage of one remote host.
type source struct {
	addr  netip.Addr
	bytes int
}

// NewListener wraps inner and takes ownership of it. The listener keeps at most maxConns
// unauthenticated connections, and at most an eighth of the process's open-file limit.
// The name identifies the port in logs and in [Refusals], for example "RaftAddr".
func NewListener(inner net.Listener, name string, maxConns int, logger *slog.Logger) *Listener {
	for _, reason := range []string{reasonRefused, reasonFull, reasonFiles} {
		addRefusals(name, reason, 0) // Prometheus needs a zero sample to compute the first rate
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &Listener{
		Listener: inner, name: name, maxConns: maxConns, fileLimit: fileLimit, logger: logger,
		warnings: rate.Sometimes{Interval: logInterval},
		ctx:      ctx, cancel: cancel, mu: new(sync.Mutex), sources: make(map[netip.Addr]*source),
	}
}

// WithSecondaryPool gives l a second, independent limit, and returns l. Call it before Accept.
// See [Conn.MoveToSecondaryPool].
func (l *Listener) WithSecondaryPool(name string, maxConns int) *Listener {
	l.secondary = NewListener(nil, name, maxConns, l.logger)
	l.secondary.mu = l.mu
	return l
}

// WithinFileLimit returns maxConns, or an eighth of the process's open-file limit if that is less.
func WithinFileLimit(maxConns int) int { return limitForFiles(maxConns, fileLimit()) }

func limitForFiles(maxConns, files int) int {
	return min(maxConns, max(files/fileLimitDivisor, minConns))
}

// Accept returns the next connection, which is a *[Conn]. It retries after every error until
// the listener is closed, and then returns net.ErrClosed.
func (l *Listener) Accept() (net.Conn, error) {
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		conn, err := l.Listener.Accept()
		if err == nil {
			return l.add(conn), nil
		}
		if l.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return nil, net.ErrClosed
		}
		l.warn("cannot accept connections, retrying", "error", err)
		if errors.Is(err, netutil.ErrTooManySockets) || errors.Is(err, syscall.ENFILE) {
			l.freeFile()
		}
		wakeup.Sleep(l.ctx, backoff)
	}
}

// freeFile evicts one connection, preferably from the secondary pool.
func (l *Listener) freeFile() {
	if l.secondary == nil || l.secondary.evictAbove(0, reasonFiles) == nil {
		l.evictAbove(0, reasonFiles)
	}
}

// Close closes the listener. Accepted connections stay open.
func (l *Listener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

// add starts to track an accepted connection.
func (l *Listener) add(conn net.Conn) *Conn {
	c := &Conn{Conn: conn, listener: l}
	c.unpaid.Store(math.MinInt64) // All bytes are free until Meter is called.
	l.mu.Lock()
	l.trackLocked(c, connBytes)
	l.mu.Unlock()
	l.enforceLimit()
	return c
}

// trackLocked counts c, which holds the given bytes, toward the limit of l.
func (l *Listener) trackLocked(c *Conn, bytes int) {
	c.pool = l
	c.lastActive.Store(c.listener.clock.Add(1))
	addr := sourceAddr(c.RemoteAddr())
	if l.sources[addr] == nil {
		l.sources[addr] = &source{addr: addr}
	}
	c.source = l.sources[addr]
	l.conns = append(l.conns, c)
	l.chargeLocked(c, bytes)
}

// chargeLocked adds bytes, which may be negative, to the usage of c, of its source and of the listener.
func (l *Listener) chargeLocked(c *Conn, bytes int) {
	c.bytes += bytes
	c.source.bytes += bytes
	l.bytes += bytes
}

// removeLocked stops tracking c. It does nothing if c is not tracked.
func (l *Listener) removeLocked(c *Conn) {
	if c.bytes == 0 {
		return
	}
	i := slices.Index(l.conns, c)
	l.conns = slices.Delete(l.conns, i, i+1)
	l.chargeLocked(c, -c.bytes)
	if c.source.bytes == 0 {
		delete(l.sources, c.source.addr)
	}
}

// enforceLimit evicts connections until the rest fit. It reads the open-file limit on every
// call, because an operator can change the limit of a running process.
func (l *Listener) enforceLimit() {
	limit := limitForFiles(l.maxConns, l.fileLimit())
	reason, cause := reasonFull, "the connection limit is reached"
	if limit < l.maxConns {
		reason, cause = reasonFiles, "too many open files: raise the limit of this process (ulimit -n)"
	}
	for {
		victim := l.evictAbove(limit*connBytes, reason)
		if victim == nil {
			return
		}
		l.warn("too many unauthenticated connections: closing those that have been idle longest",
			"limit", limit, "top_source", victim.source.addr, "reason", cause)
	}
}

// evictAbove closes and returns one connection if usage exceeds maxBytes. Otherwise it returns nil.
func (l *Listener) evictAbove(maxBytes int, reason string) *Conn {
	l.mu.Lock()
	if l.bytes <= maxBytes {
		l.mu.Unlock()
		return nil
	}
	victim := slices.MinFunc(l.conns, evictionOrder)
	l.removeLocked(victim)
	l.mu.Unlock()

	_ = victim.Conn.Close() // the goroutine that serves it gets an error
	addRefusals(l.name, reason, 1)
	return victim
}

// evictionOrder sorts by the usage of the source and then of the connection, highest first, and then by last activity,
// oldest first. A probe thus outlasts large handshakes that come through the same proxy.
func evictionOrder(a, b *Conn) int {
	return cmp.Or(cmp.Compare(b.source.bytes, a.source.bytes), cmp.Compare(b.bytes/connBytes, a.bytes/connBytes),
		cmp.Compare(a.lastActive.Load(), b.lastActive.Load()))
}

// warn logs at most one warning per logInterval, so that a flood cannot fill the disk.
func (l *Listener) warn(msg string, attrs ...any) {
	l.warnings.Do(func() { l.logger.With("at", l.name).Warn(msg, attrs...) })
}

// sourceAddr identifies a remote host by its IPv4 address or its IPv6 /64 prefix.
// All connections without an IP address share the zero value.
func sourceAddr(remote net.Addr) netip.Addr {
	addr := netutil.AddrPort(remote).Addr()
	if addr.Is6() {
		return netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return addr
}
