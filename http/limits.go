package http

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Limits for all unauthenticated clients together. One token stands for a simple request, about
// 250 µs of CPU time, so requestRate is about 2 % of a core. Downloads of the topology have as much again.
const (
	maxConns     = 2048
	requestRate  = 80 // tokens per second
	requestBurst = 400
	scrapeRate   = 20 // tokens per second for /metrics; also its burst size
	// scannedPerToken is the number of partitions that a request may scan for each additional token.
	scannedPerToken = 12_500
	// elementsPerToken is the number of nodes and partitions that a response may contain for each additional token.
	elementsPerToken = 1_600
	// maxThrottleWait is the longest wait for tokens. A request that would wait longer gets status 503.
	maxThrottleWait = 10 * time.Second
	// probeDelay slows down health checks above requestRate. They are never rejected.
	probeDelay = 100 * time.Millisecond
)

// Listener wraps l for a server from [NewServer]. It keeps at most 2,048 unauthenticated
// connections, and evicts the longest-idle one to accept another. Its Accept fails only after Close.
func Listener(l net.Listener, logger *slog.Logger) net.Listener {
	return connlimit.NewListener(l, "HTTPAddr", maxConns, logger).WithSecondaryPool("Mount", maxApplicationConns)
}

// connInfo holds the wrappers around a request's connection. A field is nil if the connection has no
// such wrapper.
type connInfo struct {
	conn  net.Conn
	limit *connlimit.Conn // counts the connection toward the Listener's limit
	local *localauth.Conn // records whether the client authenticated as the node's owner
	// mounted is true if the request is for the application's handler, whose connections have their own limit.
	mounted bool
}

type connInfoKey struct{}

// ConnContext is the ConnContext of a server from [NewServer]. It limits the send buffer, and lets [Access]
// find the connection of a request.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	info := connInfo{conn: c, limit: connlimit.Of(c), local: localauth.Of(c)}
	info.limit.LimitSendBuffer()
	return context.WithValue(ctx, connInfoKey{}, info)
}

// connOf returns the connInfo of a request. It is the zero value unless NewServer created the server.
func connOf(r *http.Request) connInfo {
	info, _ := r.Context().Value(connInfoKey{}).(connInfo)
	return info
}

// rateLimiters has one limiter per class of request, so that a flood of one class does not delay another.
// A token of downloads stands for one node or partition in a response of serveCached.
type rateLimiters struct{ requests, downloads, scrapes, probes *rate.Limiter }

func newRateLimiters() rateLimiters {
	return rateLimiters{
		requests:  rate.NewLimiter(requestRate, requestBurst),
		downloads: rate.NewLimiter(requestRate*elementsPerToken, requestBurst*elementsPerToken),
		scrapes:   rate.NewLimiter(scrapeRate, scrapeRate),
		probes:    rate.NewLimiter(requestRate, requestBurst),
	}
}

// isProbe reports whether path serves health checks or joining nodes.
func isProbe(path string) bool { return path == "/health" || path == "/ready" || path == "/join-info" }

// throttle applies the rate limit of a route to an unauthenticated request.
func (h *Handler) throttle(r *http.Request, e Endpoint) error {
	if isProbe(e.Path) {
		if connOf(r).limit.Limited() && !h.limiters.probes.Allow() {
			wakeup.Sleep(r.Context(), probeDelay)
		}
		return nil
	}
	switch e.Path {
	case streams.IdentityPath, "/cluster":
		// All clients ask together after a crash, and even those with a token do not send it. The response is about as
		// cheap as a rejection, except for the body of a topology, for which serveCached charges.
		return nil
	case "/metrics":
		return waitForTokens(r, h.limiters.scrapes, h.scanCost())
	}
	if e.scans {
		return waitForTokens(r, h.limiters.requests, h.scanCost())
	}
	return waitForTokens(r, h.limiters.requests, 1)
}

// scanCost returns the tokens for a request that visits every partition.
func (h *Handler) scanCost() int { return 1 + len(h.node.Topology().Partitions)/scannedPerToken }

// throttleElements charges an unauthenticated request for the nodes and partitions in its response.
func (h *Handler) throttleElements(r *http.Request, elements int) error {
	return waitForTokens(r, h.limiters.requests, elements/elementsPerToken)
}

// waitForTokens blocks an unauthenticated request until limiter has enough tokens, for at most
// maxThrottleWait.
func waitForTokens(r *http.Request, limiter *rate.Limiter, tokens int) error {
	if tokens == 0 || !connOf(r).limit.Limited() {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), maxThrottleWait)
	defer cancel()
	if err := limiter.WaitN(ctx, min(tokens, limiter.Burst())); err != nil {
		return codeBusy.errorf("too many unauthenticated requests: try again later, or send the token")
	}
	return nil
}

// longRequests counts event streams or long polls.
type longRequests struct {
	open atomic.Int64
	// embeddedSlots is a semaphore. It limits the requests when the handler is embedded in another server,
	// where no Listener limits the connections, or where HTTP/2 carries many requests on each.
	embeddedSlots chan struct{}
}

// acquire admits a request, or reports false at the limit. The caller calls release when the request ends.
func (l *longRequests) acquire(r *http.Request) (release func(), ok bool) {
	embedded := connOf(r).limit == nil || r.ProtoMajor > 1
	if embedded {
		select {
		case l.embeddedSlots <- struct{}{}:
		default:
			return nil, false
		}
	}
	l.open.Add(1)
	return func() {
		l.open.Add(-1)
		if embedded {
			<-l.embeddedSlots
		}
	}, true
}

// LimitBody returns the request body, limited to maxBytes. It extends the read deadline for a large body.
func LimitBody(w http.ResponseWriter, r *http.Request, maxBytes int64) io.ReadCloser {
	if rec, ok := w.(*statusRecorder); ok {
		w = rec.ResponseWriter // MaxBytesReader needs the server's own writer to close the connection
	}
	size := int(min(r.ContentLength, maxBytes))
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.ReadTimeout > 0 && size > 0 {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(netutil.TimeoutForSize(s.ReadTimeout, size)))
	}
	return http.MaxBytesReader(w, r.Body, maxBytes)
}

// ReserveBytes counts memory toward the limit of a client. If it succeeds, the caller must call release.
func ReserveBytes(client *access.Client, bytes int64) (release func(), _ error) {
	if err := client.Reserve(access.Bytes, bytes); err != nil {
		return nil, codeOverloaded.errorf("too many bytes: %v", err)
	}
	return func() { client.Release(access.Bytes, bytes) }, nil
}

// chargeResponseTo makes reserveResponse count the response to a read toward the limit of its client. Tables and
// backups count their own responses. Operators are exempt, so that other clients cannot lock them out.
func chargeResponseTo(w http.ResponseWriter, r *http.Request, required Permission) {
	client := access.FromContext(r.Context())
	isRead := required == PermRead || required == PermReadCustom
	if recorder, ok := w.(*statusRecorder); ok && isRead && !client.CanOperate() {
		recorder.client = client
	}
}

// reserveResponse is ReserveBytes for a body or an event. One that fits in a single write counts as a buffer of
// the connection. A large one counts as at most half of the limit, so that every client can read every topology.
func reserveResponse(w http.ResponseWriter, size int) (release func(), _ error) {
	recorder, ok := w.(*statusRecorder)
	if !ok || size <= writeChunkBytes {
		return func() {}, nil
	}
	return ReserveBytes(recorder.client, min(int64(size), recorder.client.Limit(access.Bytes)/2))
}
