package http

import (
	"context"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/skshohagmiah/clusterkit/internal/timelimit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// Strangers are those who have shown no permission. Their connections share one room
// (see package strangers), and their requests a small part of one core: what is more
// waits. Whoever has shown permission waits for nobody.
const (
	// maxConns bounds the connections of strangers: one that is closed for another comes
	// back at once, which costs more than to keep it.
	maxConns = 2048
	// costOfRequest, costOfPartition and costOfElement are about what it takes of a core
	// to answer, to look at each partition for that, and to send one; costOfEncoding is
	// that of a KiB, which is due once per version.
	costOfRequest   = 250 * time.Microsecond
	costOfPartition = 20 * time.Nanosecond
	costOfElement   = 150 * time.Nanosecond
	costOfEncoding  = 10 * time.Microsecond
	// share is the part of a core, one in so many, that each limiter leaves to strangers in
	// the long run; burst is what they may have at once.
	share = 50
	burst = 100 * time.Millisecond
	// maxWait bounds how long a request waits. Those of probes and joining nodes, and for
	// /metrics, wait for probeWait and scrapeWait, and are answered whoever else asks.
	maxWait    = 10 * time.Second
	probeWait  = 100 * time.Millisecond
	scrapeWait = 500 * time.Millisecond
)

// Listener returns a listener for a server of [NewServer] that bounds what strangers
// cost: when there is no room for another one, the connection goes that has been
// silent for longest. Its Accept fails when l is closed, and never otherwise.
func Listener(l net.Listener, logger *slog.Logger) net.Listener {
	return strangers.New("HTTPAddr", maxConns, logger).Listener(l)
}

type localKey struct{}

// connContext has requests know their connection.
func connContext(ctx context.Context, c net.Conn) context.Context {
	if l := local.Of(c); l != nil {
		ctx = context.WithValue(ctx, localKey{}, l)
	}
	if s := strangers.Of(c); s != nil {
		s.Narrow()
	}
	return strangers.Context(ctx, c)
}

// owner reports whether the connection of a request has proved that its other end may
// read the node's DataDir.
func owner(r *http.Request) bool {
	c, _ := r.Context().Value(localKey{}).(*local.Conn)
	return c.Proven()
}

// rateLimiter spreads what strangers cost over time.
type rateLimiter struct {
	mu   sync.Mutex
	paid time.Time // until when the share is taken
}

// reserve takes a cost down, and returns how long whoever asks for it has to wait; what
// would have to wait for longer than most is not taken down.
func (t *rateLimiter) reserve(now time.Time, cost, most time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if earliest := now.Add(-burst * share); t.paid.Before(earliest) {
		t.paid = earliest
	}
	wait := max(t.paid.Sub(now), 0)
	if wait <= most {
		t.paid = t.paid.Add(cost * share)
	}
	return wait
}

// rateLimiters are what requests, whole maps and probes pay, so that none waits for another kind.
type rateLimiters struct{ requests, maps, probes rateLimiter }

// places are for requests that last: streams, and those that wait for a change.
type places struct {
	open atomic.Int64
	// embedded bounds those of a server that has no Listener, where nobody knows who
	// the strangers are. Of others they weigh, and the oldest go first.
	embedded chan struct{}
}

// take takes a place, and returns what gives it back; false when there is none.
func (p *places) take(r *http.Request) (release func(), ok bool) {
	c := strangers.From(r)
	if c == nil {
		select {
		case p.embedded <- struct{}{}:
		default:
			return nil, false
		}
	} else {
		c.Weigh(strangers.Weight)
	}
	p.open.Add(1)
	return func() {
		p.open.Add(-1)
		if c == nil {
			<-p.embedded
		} else {
			c.Weigh(-strangers.Weight)
		}
	}, true
}

// waitLimit returns how long a route waits at most, and whether it is answered then.
func waitLimit(path string) (most time.Duration, probe bool) {
	switch path {
	case "/health", "/ready", "/entrance":
		return probeWait, true
	case "/metrics":
		return scrapeWait, true
	}
	return maxWait, false
}

// queue has a request wait for its turn, if it is a stranger's.
func (h *Handler) queue(r *http.Request, path string) error {
	most, probe := waitLimit(path)
	if probe {
		return await(r, &h.limiters.probes, costOfRequest, most, probe)
	}
	cost := costOfRequest
	if scans[path] {
		cost += costOfPartition * time.Duration(len(h.node.Topology().Partitions))
	}
	return await(r, &h.limiters.requests, cost, most, probe)
}

// scans are the routes that look at every partition for each answer.
var scans = map[string]bool{
	"/partitions/stats": true, "/rebalance": true, "/health/detailed": true,
	"/nodes/{id}": true, "/nodes/{id}/drain": true, "/nodes/{id}/safe-to-stop": true,
}

// queueForMap does so for so many nodes and partitions that are sent.
func (h *Handler) queueForMap(r *http.Request, elements int) error {
	return await(r, &h.limiters.maps, time.Duration(elements)*costOfElement, maxWait, false)
}

func await(r *http.Request, t *rateLimiter, cost, most time.Duration, probe bool) error {
	if strangers.From(r).IsKnown() {
		return nil
	}
	wait := t.reserve(time.Now(), cost, most)
	if wait > most && !probe {
		return codeBusy.errorf("too many requests without permission are waiting: try again later, or show the token")
	}
	if wait > 0 && !wakeup.Sleep(r.Context(), min(wait, most)) {
		t.reserve(time.Now(), -cost, forever) // others need not wait for who has gone
		return codeBusy.errorf("the client has gone")
	}
	return nil
}

// forever is for costs that have arisen already.
const forever = time.Duration(math.MaxInt64)

// bounded returns the body of a request, which fails beyond most bytes. The
// server is told so itself, behind the recorder: it would read on and wait for
// the rest before it sends the answer. A body that is said to be large has more time.
func bounded(w http.ResponseWriter, r *http.Request, most int64) io.ReadCloser {
	if rec, ok := w.(*recorder); ok {
		w = rec.ResponseWriter
	}
	size := int(min(r.ContentLength, most))
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.ReadTimeout > 0 && size > 0 {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(timelimit.Within(s.ReadTimeout, size)))
	}
	return http.MaxBytesReader(w, r.Body, most)
}
