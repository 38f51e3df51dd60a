package client

import (
	"context"
	"errors"
	"fmt"
)

// errOpen: the node has failed too often lately, and was not asked.
var errOpen = errors.New("circuit breaker open: the node failed several times in a row")

// begin keeps Close waiting until tasks.Done; false after Close.
func (c *Client) begin() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.tasks.Add(1)
	return true
}

// ask makes one attempt at a node, unless its circuit is open, and learns from it.
func (c *Client) ask(ctx context.Context, t Target, fn func(context.Context, Target) error) (verdict, string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.o.attempt)
	defer cancel()
	c.mu.Lock()
	admitted := c.circuit(t.Node).admits(c.now())
	c.mu.Unlock()
	if !admitted {
		return safe, "", errOpen
	}
	if t.Addr == "" {
		return safe, "", fmt.Errorf("the node has not registered the service %q", c.o.service)
	}
	err := fn(ctx, t)
	v, hint := judge(err)
	c.mu.Lock()
	defer c.mu.Unlock()
	// Whoever answers is well. An attempt that its caller gave up says nothing.
	if well := v == done || v == moved; well || !errors.Is(ctx.Err(), context.Canceled) {
		c.circuit(t.Node).judge(well, c.now())
	}
	return v, hint, err
}
