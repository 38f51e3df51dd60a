package router

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tracing"
)

// reviewInterval is how often the router reviews the requests in flight while the routes do not change.
const reviewInterval = time.Second

// Transport delivers single attempts of requests. Its methods may be called concurrently.
type Transport interface {
	// Send delivers a request to a node at most once, and stores the response. It returns promptly when ctx is
	// done or the router's tasks are closed. An error that matches rpc.ErrNotSent means that the request will never
	// arrive. After any other error, it may have arrived or may still arrive.
	Send(ctx context.Context, node string, request *protocol.Request, response *protocol.Response) error
	// Review ends the calls of Send that wait for a node that cannot serve them under the given routes. It reports
	// whether any request other than a watch is in flight. The router calls it when the routes change, and at
	// least once per second.
	Review(latest Routes) (waiting bool)
}

// Config holds the dependencies of a router. The first three fields are required.
type Config struct {
	Cluster   Cluster
	Transport Transport
	// Tasks runs the router's goroutines. Closing it fails all calls.
	Tasks *wakeup.TaskGroup
	// LocalNode is the ID of the node that the router runs on, or "" in a client. Stale reads prefer it.
	LocalNode string
	// ReadCached, if set, reads the row cache of LocalNode. It reports false on a miss.
	ReadCached func(protocol.CachedRead) (protocol.Record, bool)
	// OnGiveUp, if set, receives each request that fails after its retries. It must not block.
	OnGiveUp func(request *protocol.Request, err error)
}

// Router sends requests to the primaries of their partitions, and retries them. All tables of a node or
// a client share one. Its methods may be called concurrently.
type Router struct {
	cluster    Cluster
	transport  Transport
	tasks      *wakeup.TaskGroup
	localNode  string
	readCached func(protocol.CachedRead) (protocol.Record, bool)
	onGiveUp   func(*protocol.Request, error)
	tracer     tracing.Tracer

	// callPrefix and lastCall form the IDs of calls.
	callPrefix [8]byte
	lastCall   atomic.Uint64
	// following is true once followRoutes runs.
	following atomic.Bool

	mu sync.Mutex
	// routesChanged is closed and replaced when the routes change.
	routesChanged chan struct{}
	refreshedAt   time.Time
	hints         map[Shard]partitionHints
	fresh         sync.Map // from tableShard to freshness; only writers hold mu
}

// Shard identifies a partition until the next split.
type Shard struct {
	// Partition is an index below Count, the number of partitions.
	Partition, Count int
}

// ShardOf returns the partition of a key.
func ShardOf(routes Routes, name string) Shard {
	return Shard{Partition: routes.Locate(name), Count: routes.PartitionCount()}
}

// ShardsOf returns the partitions that may have keys with the prefix.
func ShardsOf(routes Routes, prefix string) []Shard {
	count := routes.PartitionCount()
	if _, tagged := protocol.HashTag(prefix); tagged {
		return []Shard{{Partition: routes.Locate(prefix), Count: count}}
	}
	shards := make([]Shard, count)
	for partition := range shards {
		shards[partition] = Shard{Partition: partition, Count: count}
	}
	return shards
}

// partitionHints is what the router has learned from the responses of a partition's primaries.
type partitionHints struct {
	// epoch and since are the values for the next protocol.Call.
	epoch uint64
	since replog.Position
}

// New returns a router. It starts no goroutine before its first request.
func New(config Config) *Router {
	r := &Router{
		cluster:       config.Cluster,
		transport:     config.Transport,
		tasks:         config.Tasks,
		localNode:     config.LocalNode,
		readCached:    config.ReadCached,
		onGiveUp:      config.OnGiveUp,
		routesChanged: make(chan struct{}),
		hints:         make(map[Shard]partitionHints),
	}
	rand.Read(r.callPrefix[:]) //#nosec G104 -- it never returns an error
	return r
}

// Cluster returns Config.Cluster.
func (r *Router) Cluster() Cluster { return r.cluster }

// Tasks returns Config.Tasks.
func (r *Router) Tasks() *wakeup.TaskGroup { return r.tasks }

// Tracer returns the tracer of the router's calls. It returns nil if the receiver is nil.
func (r *Router) Tracer() *tracing.Tracer {
	if r == nil {
		return nil
	}
	return &r.tracer
}

// fenceKey is the context key of a clusterFence.
type fenceKey struct{}

// clusterFence applies to all writes to one cluster. Its partition and epoch mean nothing in another.
type clusterFence struct {
	protocol.Fence
	clusterID string
}

// WithFence returns a context whose writes to the given cluster fail once the fence's epoch has ended.
func WithFence(ctx context.Context, clusterID string, fence protocol.Fence) context.Context {
	return context.WithValue(ctx, fenceKey{}, clusterFence{Fence: fence, clusterID: clusterID})
}

// NewCall returns a call with a new ID and the fence of ctx.
func (r *Router) NewCall(ctx context.Context, idempotencyKey string, fingerprint uint64) protocol.Call {
	return protocol.Call{
		ID: r.NewCallID(), IdempotencyKey: idempotencyKey, Fingerprint: fingerprint, Fence: r.fenceOf(ctx),
	}
}

// fenceOf returns the fence of ctx, unless the router is known to write to another cluster.
func (r *Router) fenceOf(ctx context.Context) protocol.Fence {
	fence, ok := ctx.Value(fenceKey{}).(clusterFence)
	if !ok {
		return protocol.Fence{}
	}
	if routes, err := r.Routes(ctx); err == nil && routes.ClusterID() != fence.clusterID {
		return protocol.Fence{}
	}
	return fence.Fence
}

// NewCallID returns an ID that no other call in any process has.
func (r *Router) NewCallID() (id protocol.CallID) {
	copy(id[:], r.callPrefix[:])
	binary.BigEndian.PutUint64(id[len(r.callPrefix):], r.lastCall.Add(1))
	return id
}

// Routes returns the latest routes. It waits for the first ones, and returns ErrUnavailable if that fails.
func (r *Router) Routes(ctx context.Context) (Routes, error) {
	routes := r.cluster.Routes()
	if routes == nil {
		if err := r.cluster.WaitVersion(ctx, 1); err != nil {
			return nil, tableerr.Outcome(false, r.Explain(err, tableerr.Cause(ctx)))
		}
		routes = r.cluster.Routes()
	}
	// No goroutine starts earlier, because nothing closes the router of a node that never starts.
	if !r.following.Load() && r.following.CompareAndSwap(false, true) {
		r.tasks.Go(r.followRoutes)
	}
	return routes, nil
}

// Refusal returns the revocation.Refusal for a key. Call it before a request loses the context of its caller.
func (r *Router) Refusal(ctx context.Context, name string) error {
	routes := r.cluster.Routes()
	if routes == nil {
		return nil
	}
	return revocation.Refusal(ctx, routes.ClusterID(), routes.Locate(name))
}

// SendByKey sends a request to the partition of a key, like SendToShard. It follows splits itself.
func (r *Router) SendByKey(
	ctx context.Context, name string, request *protocol.Request, response *protocol.Response,
) error {
	x := Exchange{router: r, request: request, response: response}
	for {
		routes, err := r.Routes(ctx)
		if err != nil {
			return err
		}
		x.target = ShardOf(routes, name)
		if err := x.run(ctx); err != tableerr.ErrSplit {
			return err
		}
	}
}

// SendToShard sends a request to a partition's primary until a response decides it. It sets the routing
// fields of the request and of its calls. The caller must check the status of the response.
//
// The error is tableerr.ErrSplit if the number of partitions has changed. The caller then sends the same calls to
// the children, which ensures that they take effect at most once. Other errors are ErrUnknown, ErrUnavailable,
// or those of an invalid request.
func (r *Router) SendToShard(
	ctx context.Context, target Shard, request *protocol.Request, response *protocol.Response,
) error {
	x := Exchange{router: r, target: target, request: request, response: response}
	return x.run(ctx)
}

// Pause waits for the delay, or until the routes differ from used, ctx is done, or the tasks are closed.
// If the delay would end just before the deadline of ctx, it waits only for the other events.
func (r *Router) Pause(ctx context.Context, used Routes, delay time.Duration) {
	r.mu.Lock()
	routesChanged := r.routesChanged
	r.mu.Unlock()
	if r.cluster.Routes().Version() != used.Version() {
		return
	}
	// An attempt just before the deadline would be cut off, and turn a refusal into an unknown outcome.
	var elapsed <-chan time.Time
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > delay+2*minRetryDelay {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		elapsed = timer.C
	}
	select {
	case <-elapsed:
	case <-routesChanged:
	case <-ctx.Done():
	case <-r.tasks.Context().Done():
	}
}

// SendToNode makes one attempt to send a valid request. The caller must check the status of the response.
func (r *Router) SendToNode(
	ctx context.Context, routes Routes, node string, target Shard,
	request *protocol.Request, response *protocol.Response,
) error {
	if denial := policy.Denial(access.FromContext(ctx), request); denial != "" {
		*response = protocol.Response{Status: protocol.StatusDenied, Message: denial}
		return nil
	}
	request.ForClient = policy.IsForClient(ctx)
	request.Partition = target.Partition
	request.PartitionCount = target.Count
	request.TopologyVersion = routes.Version()
	r.tracer.Inject(ctx, request)
	return r.transport.Send(ctx, node, request, response)
}

// Explain returns an error that wraps the result of Cluster.Diagnose, the cause of the last failure, and the reason
// for an interruption. Either argument may be nil, but not both.
func (r *Router) Explain(cause, reason error) error {
	var problem error
	if !errors.Is(reason, context.Canceled) && r.tasks.Err() == nil {
		problem = r.cluster.Diagnose()
	}
	var combined error
	for _, err := range []error{problem, cause, reason} {
		switch {
		case err == nil || errors.Is(combined, err):
		case combined == nil:
			combined = err
		default:
			combined = fmt.Errorf("%w: %w", combined, err)
		}
	}
	return combined
}

func (r *Router) hintsFor(target Shard) partitionHints {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hints[target]
}

// learn records the epoch and the position in a primary's response.
func (r *Router) learn(target Shard, response *protocol.Response) {
	if response.Position == (replog.Position{}) || response.Status == protocol.StatusRedirect {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if hints := r.hints[target]; response.Position.Compare(hints.since) > 0 {
		// The position of an open primary is in its own epoch.
		hints.epoch = response.Position.Epoch
		hints.since = response.Position
		r.hints[target] = hints
	}
}

// followRoutes ends the requests that wait for a node that is no longer their primary, and wakes the
// callers that wait for new routes.
func (r *Router) followRoutes() {
	var version uint64
	for r.tasks.Err() == nil {
		ctx, cancel := context.WithTimeout(r.tasks.Context(), reviewInterval)
		if err := r.cluster.WaitVersion(ctx, version+1); err != nil {
			wakeup.Sleep(ctx, rpc.RedialDelay)
		}
		cancel()
		routes := r.cluster.Routes()
		if routes == nil {
			continue
		}
		waiting := r.transport.Review(routes)
		if routes.Version() != version {
			version = routes.Version()
			r.mu.Lock()
			close(r.routesChanged)
			r.routesChanged = make(chan struct{})
			r.mu.Unlock()
		} else if waiting {
			r.RefreshRoutes() // The node that sends the routes may hang too.
		}
	}
}

// RefreshRoutes asks for new routes, at most once per rpc.RedialDelay.
func (r *Router) RefreshRoutes() {
	r.mu.Lock()
	due := time.Since(r.refreshedAt) >= rpc.RedialDelay
	if due {
		r.refreshedAt = time.Now()
	}
	r.mu.Unlock()
	if due {
		r.cluster.Refresh()
	}
}
