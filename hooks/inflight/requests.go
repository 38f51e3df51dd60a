package inflight

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// DefaultGracePeriod equals the time that Kubernetes gives a pod to stop.
	DefaultGracePeriod = 30 * time.Second
	// DefaultStreamGracePeriod is short, because a stream rarely ends by itself.
	DefaultStreamGracePeriod = 200 * time.Millisecond
	// CancelTimeout is how long a node waits for a request or a lock that it has canceled, by default.
	CancelTimeout = time.Second

	// NoLimit is a grace period that does not end. The sum of several such values does not overflow.
	NoLimit = 50 * 365 * 24 * time.Hour

	// A request counts as slow once it has used a seventh of the default grace period, and at least minSlowRequest. The
	// requests that a Drain admits until then have the other six.
	slowRequestDivisor = 7
	minSlowRequest     = 200 * time.Millisecond
	// pollInterval is how often Drain looks at the requests.
	pollInterval = 10 * time.Millisecond
)

// Grace says how long a job or a request may continue once its node wants to end it. A zero field means the default.
type Grace struct {
	// Period applies to a job, and to a request that is not a stream.
	Period time.Duration
	// Stream applies to a request whose response has turned out to be a stream.
	Stream time.Duration
}

// Requests tracks the application's HTTP requests on one node, so that the node can wait for them before it stops.
// The zero value is empty. It is safe for concurrent use.
type Requests struct {
	mu      sync.Mutex
	running map[*Request]struct{}
}

// Request is one request in flight. Its methods are safe for concurrent use.
type Request struct {
	set    *Requests
	grace  Grace
	began  time.Time
	ctx    context.Context
	cancel context.CancelCauseFunc

	isStream atomic.Bool
	conn     *Conn // see Attach
	// A request that enters a route from a mounted handler is tracked twice. The route knows the response and the
	// application's options better, so the outer request follows the inner one while that runs.
	outer *Request
	inner atomic.Pointer[Request]
	// hadInner stays true after the inner request has ended.
	hadInner atomic.Bool
}

// requestKey finds the Request of a set in a context.
type requestKey struct{ set *Requests }

// Begin registers a request with the context ctx. The caller must call End.
func (rs *Requests) Begin(ctx context.Context, grace Grace) *Request {
	r := &Request{set: rs, grace: grace, began: time.Now()}
	r.ctx, r.cancel = context.WithCancelCause(context.WithValue(ctx, requestKey{rs}, r))
	if outer, ok := ctx.Value(requestKey{rs}).(*Request); ok {
		r.outer, r.conn = outer, outer.conn
		outer.inner.Store(r)
		outer.hadInner.Store(true)
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.running == nil {
		rs.running = make(map[*Request]struct{})
	}
	rs.running[r] = struct{}{}
	return r
}

// Context returns a child of the context of Begin, which Drain can cancel.
func (r *Request) Context() context.Context { return r.ctx }

// MarkStream records that the response is a stream.
func (r *Request) MarkStream() { r.isStream.Store(true) }

// IsStream reports whether MarkStream was called.
func (r *Request) IsStream() bool { return r.isStream.Load() }

// HasEnteredRoute reports whether Begin was called for a context that derives from that of r.
func (r *Request) HasEnteredRoute() bool { return r.hadInner.Load() }

// GracePeriod returns the grace period that applies now. defaultPeriod replaces a zero Grace.Period.
func (r *Request) GracePeriod(defaultPeriod time.Duration) time.Duration {
	if inner := r.inner.Load(); inner != nil {
		return inner.GracePeriod(defaultPeriod)
	}
	if r.isStream.Load() {
		return cmp.Or(r.grace.Stream, DefaultStreamGracePeriod)
	}
	return cmp.Or(r.grace.Period, defaultPeriod)
}

// End reports that the request has ended.
func (r *Request) End() {
	r.cancel(nil)
	if r.outer != nil {
		r.outer.inner.CompareAndSwap(r, nil)
	}
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	delete(r.set.running, r)
}

// list returns the requests in flight.
func (rs *Requests) list() []*Request {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return slices.Collect(maps.Keys(rs.running))
}

// Drain is the wait of a stopping node for its requests. A grace period begins with the Drain, or with its request if
// that is later. The methods are not safe for concurrent use.
type Drain struct {
	requests      *Requests
	defaultPeriod time.Duration
	cause         error
	began         time.Time
	canceledAt    map[*Request]time.Time
}

// NewDrain begins a Drain, which cancels requests with the given cause. defaultPeriod replaces a zero Grace.Period.
func (rs *Requests) NewDrain(defaultPeriod time.Duration, cause error) *Drain {
	return &Drain{
		requests: rs, defaultPeriod: defaultPeriod, cause: cause,
		began: time.Now(), canceledAt: make(map[*Request]time.Time),
	}
}

// AwaitEarlier waits for the requests that are older than the Drain, while the node still admits new ones. Those
// requests can thus still call the node's own address. It returns early if a new request turns out to be slow, because
// clients may still use this node, and a request that it admitted later might not end in time.
func (d *Drain) AwaitEarlier(ctx context.Context) {
	slowRequest := max(d.defaultPeriod/slowRequestDivisor, minSlowRequest)
	for {
		hasEarlier := false
		for _, r := range d.requests.list() {
			switch {
			case r.GracePeriod(d.defaultPeriod) <= minSlowRequest || d.isExpired(r):
			case !r.outermost().began.After(d.began):
				hasEarlier = true
			case time.Since(r.began) > slowRequest:
				return
			}
		}
		if !hasEarlier || !wakeup.Sleep(ctx, pollInterval) {
			return
		}
	}
}

func (r *Request) outermost() *Request {
	if r.outer == nil {
		return r
	}
	return r.outer.outermost()
}

// AwaitAll waits until the requests that are in flight now have ended, or ctx is done. It cancels each of them when its
// grace period ends, and then waits for it for at most CancelTimeout.
func (d *Drain) AwaitAll(ctx context.Context) {
	called := time.Now()
	for {
		hasPending := false
		for _, r := range d.requests.list() {
			if r.began.After(called) {
				continue
			}
			if d.isExpired(r) {
				d.cancel(r)
			}
			at, isCanceled := d.canceledAt[r]
			hasPending = hasPending || !isCanceled || time.Since(at) < CancelTimeout
		}
		if !hasPending || !wakeup.Sleep(ctx, pollInterval) {
			return
		}
	}
}

// CancelAll cancels the requests in flight, whatever their grace periods are.
func (d *Drain) CancelAll() {
	for _, r := range d.requests.list() {
		d.cancel(r)
	}
}

func (d *Drain) isExpired(r *Request) bool {
	return min(time.Since(d.began), time.Since(r.began)) >= r.GracePeriod(d.defaultPeriod)
}

func (d *Drain) cancel(r *Request) {
	if _, isCanceled := d.canceledAt[r]; !isCanceled {
		d.canceledAt[r] = time.Now()
		r.cancel(d.cause)
	}
}

// Limits says how much time the release of a partition has. A release asks repeatedly,
// because the node may begin to stop.
type Limits struct {
	// DefaultGrace is the grace period of the routes and jobs for which the application has set none.
	DefaultGrace time.Duration
	// Deadline is when the release cancels all requests, or zero.
	Deadline time.Time
	// Withdrawal is when load balancers no longer use the stopping node, or zero.
	Withdrawal time.Time
}
