package client

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"
)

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
