package replica

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tracing"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// The pause between two attempts grows from minRetryDelay to maxRetryDelay. New routes end it.
	minRetryDelay = 4 * time.Millisecond
	maxRetryDelay = 200 * time.Millisecond
	// refusalRetryTime is how long a write retries ErrFull and ErrTooFewReplicas. That is enough for a primary to
	// transfer its role or for a replica to rejoin. A longer outage must not tie up callers until their deadlines.
	refusalRetryTime = 2 * time.Second
	// maxSilentNodes is how many nodes may fail to respond to one call of a Method. The method may be what
	// kills them, so it is not sent to another one.
	maxSilentNodes = 2
	// staleReadTimeout is how long GetStale waits for a replica before it asks the primary.
	staleReadTimeout = 500 * time.Millisecond
)

// router sends requests to the primaries of their partitions, and retries them. All tables of a node or
// a client share one. Its methods may be called concurrently.
type router struct {
	cluster cluster
	// local handles the requests for this node without a connection. It is nil in a client.
	local *store
	// client is nil in a node.
	client *client.Client
	// ctx ends when the router is closed. closedErr is then the cause of all errors.
	ctx       context.Context
	cancel    context.CancelFunc
	closedErr error

	// callPrefix and lastCall form the IDs of calls.
	callPrefix [8]byte
	lastCall   atomic.Uint64
	// following is true once followRoutes runs.
	following atomic.Bool
	updates   combiner
	tracer    tracing.Tracer
	// watches counts the process's own watches, and clientWatches those that it runs for clients; see MaxWatches.
	watches, clientWatches atomic.Int64
	// pollSlots maps a pollSlotsKey to its semaphore; see maxImmediatePolls.
	pollSlots sync.Map
	feeds     feedSet

	mu sync.Mutex
	// tasks starts no goroutine after ctx has ended.
	tasks       sync.WaitGroup
	connections map[connectionKey]*connection
	// routesChanged is closed and replaced when the routes change.
	routesChanged chan struct{}
	refreshedAt   time.Time
	hints         map[shard]partitionHints
	fresh         map[tableShard]freshness
}

// shard identifies a partition until the next split.
type shard struct {
	partition, count int
}

// partitionHints is what the router has learned from the responses of a partition's primaries.
type partitionHints struct {
	// epoch and since are the values for the next protocol.Call.
	epoch uint64
	since replog.Position
}

// tableShard is the part of a table in one partition.
type tableShard struct {
	table string
	shard
}

// freshness says that every write to a tableShard that was acknowledged before at is at or before position.
type freshness struct {
	position replog.Position
	at       time.Time
}

func newRouter(c cluster, closedErr error) *router {
	r := &router{
		cluster:       c,
		closedErr:     closedErr,
		connections:   make(map[connectionKey]*connection),
		routesChanged: make(chan struct{}),
		hints:         make(map[shard]partitionHints),
		fresh:         make(map[tableShard]freshness),
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	rand.Read(r.callPrefix[:]) //#nosec G104 -- it never returns an error
	r.updates.init(r.spawn, r.sendByKey)
	return r
}

// Tracer returns the tracer of the router's calls. It returns nil if the receiver is nil.
func (r *router) Tracer() *tracing.Tracer {
	if r == nil {
		return nil
	}
	return &r.tracer
}

// Close fails all calls and waits for the router's goroutines.
func (r *router) Close() error {
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.tasks.Wait()
	return nil
}

// spawn starts a goroutine that Close waits for. It reports false if the router is closed.
func (r *router) spawn(task func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		return false
	}
	r.tasks.Go(task)
	return true
}

// fenceKey is the context key of a clusterFence.
type fenceKey struct{}

// clusterFence applies to all writes to one cluster. Its partition and epoch mean nothing in another.
type clusterFence struct {
	protocol.Fence
	clusterID string
}

// newCall returns a call with a new ID and the fence of ctx.
func (r *router) newCall(ctx context.Context, idempotencyKey string, fingerprint uint64) protocol.Call {
	return protocol.Call{
		ID: r.newCallID(), IdempotencyKey: idempotencyKey, Fingerprint: fingerprint, Fence: r.fenceOf(ctx),
	}
}

// fenceOf returns the fence of ctx, unless the router is known to write to another cluster.
func (r *router) fenceOf(ctx context.Context) protocol.Fence {
	fence, ok := ctx.Value(fenceKey{}).(clusterFence)
	if !ok {
		return protocol.Fence{}
	}
	if routes, err := r.routes(ctx); err == nil && routes.clusterID() != fence.clusterID {
		return protocol.Fence{}
	}
	return fence.Fence
}

func (r *router) newCallID() (id protocol.CallID) {
	copy(id[:], r.callPrefix[:])
	binary.BigEndian.PutUint64(id[len(r.callPrefix):], r.lastCall.Add(1))
	return id
}

// routes returns the latest routes. It waits for the first ones.
func (r *router) routes(ctx context.Context) (routes, error) {
	routes := r.cluster.routes()
	if routes == nil {
		if err := r.cluster.waitVersion(ctx, 1); err != nil {
			return nil, tableerr.Outcome(false, r.explain(err, tableerr.Cause(ctx)))
		}
		routes = r.cluster.routes()
	}
	// No goroutine starts earlier, because nothing closes the router of a node that never starts.
	if !r.following.Load() && r.following.CompareAndSwap(false, true) {
		r.spawn(r.followRoutes)
	}
	return routes, nil
}

// sendByKey sends a request to the partition of a key. See sendToShard.
func (r *router) sendByKey(
	ctx context.Context, name string, request *protocol.Request, response *protocol.Response,
) error {
	x := exchange{router: r, request: request, response: response}
	for {
		routes, err := r.routes(ctx)
		if err != nil {
			return err
		}
		x.target = shard{partition: routes.locate(name), count: routes.partitionCount()}
		if err := x.run(ctx); err != tableerr.ErrSplit {
			return err
		}
	}
}

// sendToShard sends a request to a partition's primary until a response decides it. It sets the routing
// fields of the request and of its calls. The caller must check the status of the response.
//
// The error is tableerr.ErrSplit if the number of partitions has changed. The caller then sends the same calls to
// the children, which ensures that they take effect at most once. Other errors are ErrUnknown, ErrUnavailable,
// or those of an invalid request.
func (r *router) sendToShard(
	ctx context.Context, target shard, request *protocol.Request, response *protocol.Response,
) error {
	x := exchange{router: r, target: target, request: request, response: response}
	return x.run(ctx)
}

// run implements sendToShard. After tableerr.ErrSplit it may run again with a new target.
func (x *exchange) run(ctx context.Context) error {
	r, target := x.router, x.target
	if err := x.request.Validate(); err != nil {
		return tableerr.FromStatus(err.Status, err.Message)
	}
	for {
		if ctx.Err() != nil {
			return x.giveUp(tableerr.Cause(ctx))
		}
		if r.ctx.Err() != nil {
			return x.giveUp(r.closedErr)
		}
		routes, err := r.routes(ctx)
		if err != nil {
			return err
		}
		if routes.partitionCount() != target.count {
			return tableerr.ErrSplit
		}
		switch x.attempt(ctx, routes) {
		case stepDone:
			return nil
		case stepGiveUp:
			return x.giveUp(nil)
		case stepBackOff:
			x.failures++
			r.tracer.RecordRetry(ctx, x.request, x.cause)
			r.pause(ctx, routes, wakeup.Backoff(x.failures, minRetryDelay, maxRetryDelay))
		case stepRetry:
		}
	}
}

// pause waits for the delay, or until the routes change.
func (r *router) pause(ctx context.Context, used routes, delay time.Duration) {
	r.mu.Lock()
	routesChanged := r.routesChanged
	r.mu.Unlock()
	if r.cluster.routes().version() != used.version() {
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
	case <-r.ctx.Done():
	}
}

// step is what follows an attempt.
type step uint8

const (
	stepDone step = iota
	stepRetry
	stepBackOff
	stepGiveUp
)

// exchange is the state of one request across its attempts.
type exchange struct {
	router   *router
	target   shard
	request  *protocol.Request
	response *protocol.Response

	failures int
	// cause is why the last attempt failed.
	cause error
	// wasStale is true after a StatusStaleCall.
	wasStale bool
	// Since refusedSince, the primary of refusedEpoch has responded to every attempt with StatusFull or
	// StatusTooFewReplicas. The time is zero if the last attempt ended otherwise.
	refusedSince time.Time
	refusedEpoch uint64
	// silentNodes have received the request and have not responded.
	silentNodes []string
}

func (x *exchange) attempt(ctx context.Context, routes routes) step {
	r, request := x.router, x.request
	node, next := x.choosePrimary(routes)
	if node == "" {
		return next
	}
	_, epoch := routes.primary(x.target.partition)
	exceedsNodeLimit := len(x.silentNodes) >= maxSilentNodes && !slices.Contains(x.silentNodes, node)
	if request.Op == protocol.OpMethod && exceedsNodeLimit {
		x.cause = fmt.Errorf("nodes %v failed while they ran the method, so it is not sent to another one",
			x.silentNodes)
		return stepGiveUp
	}
	if len(request.Write.Calls) > 0 {
		hints := r.hintsFor(x.target)
		for i := range request.Write.Calls {
			call := &request.Write.Calls[i]
			call.Epoch = max(epoch, hints.epoch)
			if call.Attempt == 0 {
				call.Since = hints.since
			}
		}
	}
	if err := r.sendToNode(ctx, routes, node, x.target, request, x.response); err != nil {
		return x.handleFailure(ctx, routes, node, err)
	}
	return x.handleResponse()
}

// choosePrimary returns the node for the next attempt. If there is none, it returns "" and the next step.
func (x *exchange) choosePrimary(routes routes) (string, step) {
	if err := x.router.replacement(); err != nil {
		x.cause = err
		return "", stepGiveUp
	}
	node, _ := routes.primary(x.target.partition)
	if node == "" {
		x.cause = fmt.Errorf("%s has no primary: \"clusterkit status\" shows which nodes it waits for",
			topology.PartitionID(x.target.partition))
		x.router.refreshRoutes() // These may be the last routes of a cluster that has been replaced.
	}
	return node, stepBackOff
}

// sendToNode makes one attempt.
func (r *router) sendToNode(
	ctx context.Context, routes routes, node string, target shard,
	request *protocol.Request, response *protocol.Response,
) error {
	if denial := policy.Denial(access.FromContext(ctx), request); denial != "" {
		*response = protocol.Response{Status: protocol.StatusDenied, Message: denial}
		return nil
	}
	request.ForClient = policy.IsForClient(ctx)
	request.Partition = target.partition
	request.PartitionCount = target.count
	request.TopologyVersion = routes.version()
	r.tracer.Inject(ctx, request)
	if r.local != nil && node == r.local.nodeID {
		r.local.handleLocal(ctx, request, response)
		return nil
	}
	return r.call(ctx, routes, node, request, response)
}

// handleFailure handles an attempt without a response.
func (x *exchange) handleFailure(ctx context.Context, routes routes, node string, err error) step {
	x.refusedSince = time.Time{}
	if !errors.Is(err, rpc.ErrNotSent) {
		x.markUnknown()
		if !slices.Contains(x.silentNodes, node) {
			x.silentNodes = append(x.silentNodes, node)
		}
	}
	if ctx.Err() != nil && x.cause != nil {
		return stepRetry // The earlier failure explains the timeout better.
	}
	if errors.Is(err, streams.ErrNoListener) {
		err = fmt.Errorf("%w: the node declares no tables: %w", ErrUnknownTable, err)
	}
	address, _ := routes.address(node)
	x.cause = fmt.Errorf("no response from %s at %s, the primary of %s: %w",
		node, address, topology.PartitionID(x.target.partition), err)
	for _, permanent := range []error{client.ErrDenied, ErrIncompatible, rpc.ErrTooLarge} {
		if errors.Is(err, permanent) {
			return stepGiveUp
		}
	}
	x.router.refreshRoutes()
	return stepBackOff
}

func (x *exchange) handleResponse() step {
	response := x.response
	if len(x.request.Write.Calls) > 0 || x.request.Op == protocol.OpGetForUpdate {
		x.router.learn(x.target, response)
	}
	isRefusal := response.Status == protocol.StatusFull || response.Status == protocol.StatusTooFewReplicas
	if !isRefusal || response.Epoch != x.refusedEpoch {
		x.refusedSince = time.Time{}
	}
	next := stepBackOff
	switch response.Status {
	case protocol.StatusUnknown:
		x.markUnknown()
		x.router.refreshRoutes()
	case protocol.StatusRedirect, protocol.StatusNoLease:
		x.router.refreshRoutes()
	case protocol.StatusOverloaded, protocol.StatusTooManyWatches, protocol.StatusTooManyBytes:
	case protocol.StatusStaleCall:
		if !x.wasStale {
			next = stepRetry
		}
		x.wasStale = true
	case protocol.StatusFull, protocol.StatusTooFewReplicas:
		if x.refusedSince.IsZero() {
			x.refusedSince = time.Now()
			x.refusedEpoch = response.Epoch
		} else if time.Since(x.refusedSince) >= refusalRetryTime {
			next = stepGiveUp
		}
	case protocol.StatusForgotten:
		x.markUnknown()
		next = stepGiveUp
	case protocol.StatusInvalid, protocol.StatusTooLarge, protocol.StatusUnknownTable, protocol.StatusUnknownMethod,
		protocol.StatusDenied:
		// The node has not looked for an earlier attempt.
		if !x.mayHaveApplied() {
			return stepDone
		}
		next = stepGiveUp
	default:
		return stepDone
	}
	x.cause = tableerr.FromResponse(response)
	return next
}

func (x *exchange) markUnknown() {
	for i := range x.request.Write.Calls {
		x.request.Write.Calls[i].Attempt++
	}
}

// mayHaveApplied reports whether an attempt with an unknown outcome could have changed something.
func (x *exchange) mayHaveApplied() bool {
	w := &x.request.Write
	if len(w.Calls) == 0 || w.Calls[0].Attempt == 0 {
		return false
	}
	isRemembered := func(call protocol.Call) bool { return call.IdempotencyKey != "" && !call.Failed }
	return x.request.Op == protocol.OpMethod || len(w.Mutations) > 0 || slices.ContainsFunc(w.Calls, isRemembered)
}

// giveUp returns the error of the exchange. reason is what has interrupted it, or nil.
func (x *exchange) giveUp(reason error) error {
	err := tableerr.Outcome(x.mayHaveApplied(), x.router.explain(x.cause, reason))
	x.router.local.countFailedCall(x.request, err)
	return err
}

// explain combines the problem of the cluster, the last failure and the reason for an interruption.
// The last two may be nil, but not both.
func (r *router) explain(cause, reason error) error {
	var problem error
	if !errors.Is(reason, context.Canceled) && r.ctx.Err() == nil {
		problem = r.cluster.diagnose()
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

func (r *router) hintsFor(target shard) partitionHints {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hints[target]
}

// learn records the epoch and the position in a primary's response.
func (r *router) learn(target shard, response *protocol.Response) {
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

// sendStale sends an OpGet for one key to a replica that has every write that was acknowledged more than
// maxAge ago. If it knows of none, it asks the primary, and learns from that what the replicas must have.
func (r *router) sendStale(
	ctx context.Context, maxAge time.Duration, request *protocol.Request, response *protocol.Response,
) error {
	routes, err := r.routes(ctx)
	if err != nil {
		return err
	}
	name := request.Keys[0].Name
	target := shard{partition: routes.locate(name), count: routes.partitionCount()}
	part := tableShard{table: request.Keys[0].Table, shard: target}
	r.mu.Lock()
	fresh := r.fresh[part]
	r.mu.Unlock()
	replicas := routes.inSync(target.partition)
	isFresh := time.Since(fresh.at) < maxAge
	if isFresh && len(replicas) > 0 && request.Validate() == nil {
		node := replicas[r.lastCall.Add(1)%uint64(len(replicas))]
		if r.local != nil && slices.Contains(replicas, r.local.nodeID) {
			node = r.local.nodeID
		}
		stale := protocol.Request{Op: protocol.OpGetStale, Keys: request.Keys, After: fresh.position}
		stale.ValueLimit = request.ValueLimit
		timeout := staleReadTimeout
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(timeout, time.Until(deadline)/2)
		}
		staleCtx, cancel := context.WithTimeout(ctx, timeout)
		err := r.sendToNode(staleCtx, routes, node, target, &stale, response)
		cancel()
		if err == nil && response.Status == protocol.StatusOK {
			return nil
		}
	}

	started := time.Now()
	if err := r.sendByKey(ctx, name, request, response); err != nil || response.Status != protocol.StatusOK {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// Followers learn of a commit late, so a position that is renewed too often would never be reached.
	if request.PartitionCount == target.count && started.Sub(r.fresh[part].at) > maxAge/2 {
		// A PrimaryOnly table acknowledges writes beyond the committed position. ReadIndex covers them.
		position := response.Position
		position.Index = max(position.Index, response.ReadIndex)
		r.fresh[part] = freshness{position: position, at: started}
	}
	return nil
}

// replacement returns client.ErrClusterChanged if another cluster has replaced the router's.
func (r *router) replacement() error {
	if r.client == nil {
		return nil
	}
	return r.client.Err()
}
