package client

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// maxAttempts is the maximum number of attempts of one request.
	maxAttempts = 16
	// minRetryBackoff and maxRetryBackoff bound the exponential backoff between attempts.
	// The backoff starts low, because a failover can take only tens of milliseconds.
	minRetryBackoff = 2 * time.Millisecond
	maxRetryBackoff = 250 * time.Millisecond
)

// Request describes an operation, so that Do can route and retry it.
type Request struct {
	// Key determines the partition, as in Routes.Locate. A hash tag has no special meaning.
	Key string
	// Write sends the request to the primary, regardless of the read policy.
	Write bool
	// Idempotent declares that executing the write twice is harmless. Do then also retries it
	// after an attempt with an unknown outcome. Do always treats a read as idempotent.
	Idempotent bool
}

// Target is the destination of one attempt.
type Target struct {
	// Node is the node's ID. Addr is its address for the service of WithService.
	Node, Addr string
	// ClusterID identifies the cluster that the routes belong to.
	ClusterID string
	// Partition is the ID of the key's partition.
	Partition string
	// Index is the index of that partition.
	Index int
	// Epoch is the partition's epoch in the client's routes. Send it with the request, so that
	// the node can reject a request that used stale routes.
	Epoch uint64
	// Primary is true if the node is the primary in the client's routes.
	Primary bool
	// Attempt counts the attempts of this request, starting at 1.
	Attempt int
}

// Do routes a request and calls fn to send it. It calls fn on the caller's goroutine, with a context
// that has the attempt timeout. See Redirect, Retryable and Permanent for the errors of fn.
//
// Do retries while that is safe, for at most 16 attempts. It also stops when the retry budget is
// exhausted or ctx is done.
//
// Errors:
//   - The error that fn passed to Permanent.
//   - ErrUnavailable if the request had no effect.
//   - ErrUnknown if a write may have taken effect.
//   - ErrNoRoutes or ErrClosed.
//
// If the cluster was replaced, ErrUnavailable and ErrUnknown come with ErrClusterChanged.
//
// If ctx ended the request, the error also wraps the context's cause.
func (c *Client) Do(ctx context.Context, request Request, fn func(context.Context, Target) error) error {
	if !c.beginRequest() {
		return ErrClosed
	}
	defer c.tasks.Done()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopWatchingClose := context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })
	defer stopWatchingClose()
	routes, err := c.Ready(ctx)
	if errors.Is(err, ErrClusterChanged) {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.budget.deposit()
	c.mu.Unlock()
	call := &call{client: c, request: request, fn: fn, backoff: minRetryBackoff}
	for call.attempt = 1; ; call.attempt++ {
		finished, err := call.runAttempt(ctx, routes)
		if finished {
			return err
		}
		routes, err = call.awaitRetry(ctx, routes)
		if err != nil {
			return err
		}
	}
}

// call holds the state of one request across its attempts.
type call struct {
	client        *Client
	request       Request
	fn            func(context.Context, Target) error
	attempt       int
	backoff       time.Duration
	hint          string // the primary that the last redirect named
	followedHints int    // nonzero while the current attempt follows a hint
	unknownErr    error  // the error of the last write attempt with an unknown outcome
	lastErr       error
}

// runAttempt makes one attempt. If the request is finished, it returns true and the result.
func (c *call) runAttempt(ctx context.Context, routes *Routes) (bool, error) {
	p := routes.Locate(c.request.Key)
	node := c.chooseNode(routes, p)
	if node == nil {
		c.lastErr = fmt.Errorf("%s has no available node", p.ID)
		return false, nil
	}
	outcome, hint, err := c.client.attempt(ctx, c.target(routes, p, node), c.fn)
	if outcome == outcomeCompleted {
		if permanent, ok := errors.AsType[*classifiedError](err); ok {
			return true, permanent.err
		}
		return true, nil
	}
	c.lastErr = fmt.Errorf("%s: %w", node.ID, err)
	c.hint = ""
	switch {
	case outcome == outcomeRedirected && c.followedHints == 0:
		c.hint = hint
	case outcome == outcomeUnknown && c.request.Write:
		c.unknownErr = c.lastErr
		if !c.request.Idempotent {
			return true, c.finalError(context.Cause(ctx))
		}
	}
	c.followedHints = 0
	return false, nil
}

// chooseNode returns the node for the next attempt, or nil if the partition has no suitable node.
func (c *call) chooseNode(routes *Routes, p *Partition) *Node {
	if c.hint != "" {
		for _, n := range routes.Nodes {
			if n.ID == c.hint || n.Addr == c.hint || n.HTTP == c.hint {
				c.followedHints++
				return n
			}
		}
	}
	if c.request.Write || c.client.opts.readPolicy == ReadPrimary {
		return p.Primary
	}
	return c.client.pickReplica(p)
}

// target describes the current attempt on node n.
func (c *call) target(routes *Routes, p *Partition, n *Node) Target {
	return Target{
		Node: n.ID, Addr: n.Addr, Partition: p.ID, Index: p.Index, Epoch: p.Epoch, Primary: n == p.Primary,
		ClusterID: routes.ClusterID, Attempt: c.attempt,
	}
}

// awaitRetry waits until the next attempt is due, and returns the routes for it. If no further
// attempt is allowed, it returns the request's final error.
func (c *call) awaitRetry(ctx context.Context, routes *Routes) (*Routes, error) {
	if c.attempt >= maxAttempts {
		return nil, c.finalError(nil)
	}
	c.client.mu.Lock()
	granted := c.client.budget.withdraw(c.client.now())
	c.client.mu.Unlock()
	if !granted {
		return nil, c.finalError(errors.New("the retry budget is exhausted"))
	}
	changed := c.client.changedChan()
	c.client.Refresh()
	if c.hint != "" {
		return routes, nil // Follow the redirect without a delay.
	}
	select {
	case <-time.After(nextBackoff(&c.backoff, maxRetryBackoff)):
	case <-changed:
	case <-ctx.Done():
		return nil, c.finalError(context.Cause(ctx))
	}
	if err := c.client.Err(); err != nil {
		return nil, c.finalError(err)
	}
	return c.client.routes.Load(), nil
}

// finalError returns the error of a request that got no response. cause may be nil.
func (c *call) finalError(cause error) error {
	sentinel := ErrUnavailable
	attemptErr := c.lastErr
	if c.unknownErr != nil {
		sentinel = ErrUnknown
		attemptErr = c.unknownErr
	}
	if cause != nil {
		return fmt.Errorf("%w: after %d attempts: %w: %w", sentinel, c.attempt, attemptErr, cause)
	}
	return fmt.Errorf("%w: after %d attempts: %w", sentinel, c.attempt, attemptErr)
}

// pickReplica selects an in-sync replica round-robin. It skips nodes whose circuit breaker is open,
// unless all of them are. It returns nil if the partition has no in-sync replica.
func (c *Client) pickReplica(p *Partition) *Node {
	nodes := p.Replicas
	if p.Primary != nil {
		nodes = append([]*Node{p.Primary}, nodes...)
	}
	if len(nodes) == 0 {
		return nil
	}
	start := int(c.readCounter.Add(1) % uint64(len(nodes))) //#nosec G115 -- the result is less than len(nodes)
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range nodes {
		n := nodes[(start+i)%len(nodes)]
		if breaker := c.breakerFor(n.ID); breaker.openDuration == 0 || c.now() >= breaker.nextProbe {
			return n
		}
	}
	return nodes[start]
}

// breakerFor returns a node's circuit breaker, and creates it if necessary. The caller must hold c.mu.
func (c *Client) breakerFor(id string) *circuitBreaker {
	breaker := c.breakers[id]
	if breaker == nil {
		breaker = &circuitBreaker{}
		c.breakers[id] = breaker
	}
	return breaker
}

// errCircuitOpen means that the node's circuit breaker rejected the attempt.
var errCircuitOpen = errors.New("circuit breaker open: the node failed several times in a row")

// beginRequest registers a request that Close must wait for. It returns false after Close.
// Otherwise the caller must call c.tasks.Done when the request finishes.
func (c *Client) beginRequest() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.tasks.Add(1)
	return true
}

// attempt calls fn for one target, unless the node's circuit breaker is open, and records the
// result in that breaker. hint is the primary that a redirect names.
func (c *Client) attempt(
	ctx context.Context, target Target, fn func(context.Context, Target) error,
) (outcome attemptOutcome, hint string, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.opts.attemptTimeout)
	defer cancel()
	c.mu.Lock()
	allowed := c.breakerFor(target.Node).allow(c.now())
	c.mu.Unlock()
	if !allowed {
		return outcomeNotApplied, "", errCircuitOpen
	}
	if target.Addr == "" {
		return outcomeNotApplied, "", fmt.Errorf("the node has not registered the service %q", c.opts.service)
	}
	var wantedConn, gotConn atomic.Bool
	err = fn(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { wantedConn.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { gotConn.Store(true) },
	}), target)
	outcome, hint = classify(err)
	if outcome == outcomeUnknown && wantedConn.Load() && !gotConn.Load() {
		outcome = outcomeNotApplied // An HTTP request timed out while it waited for a connection.
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	// A response or a redirect shows that the node is healthy. An attempt that the caller
	// canceled does not count as a failure of the node.
	healthy := outcome == outcomeCompleted || outcome == outcomeRedirected
	if healthy || !errors.Is(ctx.Err(), context.Canceled) {
		c.breakerFor(target.Node).record(healthy, c.now())
	}
	return outcome, hint, err
}
