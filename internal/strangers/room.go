package strangers

import (
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
)

const (
	// Weight is what a silent connection costs: its goroutine and its buffers.
	Weight = 16 << 10
	// part is the part of the open files that one room may take. A node has four:
	// the cluster port, gossip, HTTP and a store.
	part = 8
	// leastConns is the size of a room where hardly a file may be open.
	leastConns = 4
	// sayEvery bounds the log: who floods a port must not flood the disk.
	sayEvery = 10 * time.Second
)

// Room is where those connections are that have not proved who they are. Its
// methods may be called concurrently.
type Room struct {
	name   string
	conns  int
	logger *slog.Logger
	files  func() int
	turn   atomic.Uint64 // counts what comes and goes on all connections

	mu     sync.Mutex
	in     []*Conn
	hosts  map[netip.Addr]*host
	weight int

	// Large answers, see Carry.
	carried  int // bytes of those that have a place
	carrying []*Conn
	waiting  []*Conn // the newest last

	saying     sync.Mutex // over these two
	said       time.Time
	suppressed int
}

// host is what one host has in the room.
type host struct{ conns, weight int }

// New returns a room for as many silent connections; name is the field that names
// its address, for the log and for Refusals.
func New(name string, conns int, logger *slog.Logger) *Room {
	announce(name)
	return &Room{name: name, conns: conns, logger: logger, files: openFiles, hosts: make(map[netip.Addr]*host)}
}

// Enter takes a connection into the room, and closes others if that is too much.
func (r *Room) Enter(conn net.Conn) *Conn {
	c := &Conn{Conn: conn, room: r, from: hostOf(conn.RemoteAddr())}
	c.heard.Store(r.turn.Add(1))
	r.mu.Lock()
	h := r.hosts[c.from]
	if h == nil {
		h = new(host)
		r.hosts[c.from] = h
	}
	h.conns++
	c.host, c.at = h, len(r.in)
	r.in = append(r.in, c)
	r.weigh(c, Weight)
	r.mu.Unlock()
	r.relieve()
	return c
}

// weigh adds to what a connection weighs. The caller holds the lock.
func (r *Room) weigh(c *Conn, bytes int) {
	c.weight += bytes
	c.host.weight += bytes
	r.weight += bytes
}

// leave takes a connection out of the room. The caller holds the lock.
func (r *Room) leave(c *Conn) {
	if c.at < 0 {
		return
	}
	last := r.in[len(r.in)-1]
	r.in[c.at], last.at = last, c.at
	r.in[len(r.in)-1] = nil
	r.in = r.in[:len(r.in)-1]
	c.at = -1
	r.weigh(c, -c.weight)
	if c.host.conns--; c.host.conns == 0 {
		delete(r.hosts, c.from)
	}
}

// relieve closes connections until the room holds the others.
func (r *Room) relieve() {
	for {
		files := r.files()
		conns := min(r.conns, max(files/part, leastConns))
		r.mu.Lock()
		if r.weight <= conns*Weight {
			r.mu.Unlock()
			return
		}
		c := r.longestSilent()
		attrs := []any{"at", r.name, "open", len(r.in), "top_source", c.from.String(), "top_source_open", c.host.conns}
		r.leave(c)
		r.mu.Unlock()
		_ = c.Conn.Close() // whoever serves it finds it so
		reason := Full
		if conns < r.conns {
			reason = Files
			attrs = append(attrs, "reason", "too many open files: raise the limit of this process (ulimit -n)",
				"limit", files)
		}
		c.Refuse(reason)
		if suppressed, ok := r.say(); ok {
			r.logger.Warn("too many unauthenticated connections: closing those that have been idle longest",
				append(attrs, "suppressed", suppressed)...)
		}
	}
}

// longestSilent returns the connection that goes first: of the host that has most
// of the room, the one that has been silent for longest. The caller holds the lock.
func (r *Room) longestSilent() *Conn {
	first := r.in[0]
	for _, c := range r.in[1:] {
		if c.host.weight > first.host.weight ||
			c.host.weight == first.host.weight && c.heard.Load() < first.heard.Load() {
			first = c
		}
	}
	return first
}

// say reports whether the log may have a line, and how many it did not have since
// the last one.
func (r *Room) say() (suppressed int, ok bool) {
	r.saying.Lock()
	defer r.saying.Unlock()
	now := time.Now()
	if !r.said.IsZero() && now.Sub(r.said) < sayEvery {
		r.suppressed++
		return 0, false
	}
	suppressed = r.suppressed
	r.said, r.suppressed = now, 0
	return suppressed, true
}

// hostOf is what one host has at its disposal: an address of IPv4, and 64 bits of
// IPv6. What has no address, as a Unix socket, is of one host.
func hostOf(addr net.Addr) netip.Addr {
	a := layers.AddrPort(addr).Addr().WithZone("")
	if a.Is6() {
		if p, err := a.Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return a
}
