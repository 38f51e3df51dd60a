package peer

import (
	"cmp"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
)

// Limits bounds the resources that clients can hold on a port. The defaults suffice for a cluster of a
// thousand nodes, and for nodes that share a machine.
type Limits struct {
	// Unauthenticated is the maximum number of streams in the handshake. The default is 1,024.
	Unauthenticated int
	// HandshakeTimeout limits how long an inbound stream may take to authenticate and send its preamble.
	// The default is 5 s.
	HandshakeTimeout time.Duration
	// Streams is the maximum number of open streams per caller. The default is 2,048. A caller is
	// identified by the node IDs in its certificate, or else by its IP address.
	Streams int
	// Tunnels is the maximum number of open Tunnel streams per caller. They do not count toward Streams, because
	// clients decide how many there are. The default is the value of Streams.
	Tunnels int
	// Routes is the maximum number of open Route streams of all callers together. They do not count toward Streams
	// either. The default is an eighth of the process's open-file limit, and at most 65,536.
	Routes int
}

func (l Limits) withDefaults() Limits {
	l.Unauthenticated = cmp.Or(l.Unauthenticated, 1024)
	l.HandshakeTimeout = cmp.Or(l.HandshakeTimeout, 5*time.Second)
	l.Streams = cmp.Or(l.Streams, 2048)
	l.Tunnels = cmp.Or(l.Tunnels, l.Streams)
	l.Routes = cmp.Or(l.Routes, DefaultRoutes())
	return l
}

// DefaultRoutes returns the default of Limits.Routes.
func DefaultRoutes() int { return connlimit.WithinFileLimit(1 << 16) }

// quota limits the open streams of each caller, so that one caller cannot starve the others.
type quota struct {
	limit int

	mu   sync.Mutex
	held map[string]int
}

func newQuota(limit int) *quota { return &quota{limit: limit, held: make(map[string]int)} }

// acquire reserves a slot for caller. It returns false if the caller is at its limit.
func (q *quota) acquire(caller string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.held[caller] >= q.limit {
		return false
	}
	q.held[caller]++
	return true
}

// release frees one of caller's slots.
func (q *quota) release(caller string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.held[caller]--
	if q.held[caller] == 0 {
		delete(q.held, caller)
	}
}
