package client

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// maxTries bounds the attempts of one request.
	maxTries = 16
	// pauseMin and pauseMax bound the pause between attempts, which doubles;
	// full jitter. A failover takes tens of milliseconds.
	pauseMin = 2 * time.Millisecond
	pauseMax = 250 * time.Millisecond
)

// Request says what is asked for.
type Request struct {
	// Key decides the partition.
	Key string
	// Write goes to the primary, whatever the read policy.
	Write bool
	// Idempotent says that a write may be carried out twice: then an attempt
	// whose outcome is unknown is followed by another. Reads always are.
	Idempotent bool
}

// Target is whom to ask.
type Target struct {
	// Node is the node's ID, Addr the address of the client's service on it.
	Node, Addr string
	// Partition and Epoch are as the client's map has them: send the epoch
	// along, and nodes can refuse an attempt that was routed by an old map.
	Partition string
	Index     int
	Epoch     uint64
	// Primary tells whether the map names the node as the primary.
	Primary bool
	// Attempt counts from 1.
	Attempt int
}

// Do has fn carried out against the node that the key belongs to, and again,
// there or elsewhere, while that is safe, the retry budget lasts and ctx runs.
// fn is called on the caller's goroutine, with a context that ends with the
// attempt's timeout. See NotPrimary, NotDone and Final for what its error may say.
//
// The error is fn's Final one, ErrUnavailable (nothing was done), ErrUnknown (a
// write may have been done), ErrNoMap or ErrClosed; ctx's own is wrapped in
// each.
func (c *Client) Do(ctx context.Context, r Request, fn func(context.Context, Target) error) error {
	if !c.begin() {
		return ErrClosed
	}
	defer c.tasks.Done()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })()
	m, err := c.Ready(ctx)
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.budget.request()
	c.mu.Unlock()
	call := &call{c: c, r: r, fn: fn, pause: pauseMin}
	for call.attempt = 1; ; call.attempt++ {
		over, err := call.try(ctx, m)
		if over {
			return err
		}
		if m, err = call.again(ctx, m); err != nil {
			return err
		}
	}
}

// call is one request on its way.
type call struct {
	c       *Client
	r       Request
	fn      func(context.Context, Target) error
	attempt int
	pause   time.Duration
	hint    string // whom the last answer named as primary
	hinted  int    // hints followed in a row
	unknown error  // an attempt whose outcome is unknown
	last    error
}

// try makes one attempt, and reports whether the request is over.
func (k *call) try(ctx context.Context, m *Map) (bool, error) {
	p := m.Locate(k.r.Key)
	node := k.choose(m, p)
	if node == nil {
		k.last = fmt.Errorf("%s has no node that can be asked", p.ID)
		return false, nil
	}
	v, hint, err := k.c.ask(ctx, k.target(p, node), k.fn)
	if v == done {
		if final, ok := errors.AsType[*judged](err); ok {
			return true, final.err
		}
		return true, nil
	}
	k.last = fmt.Errorf("%s: %w", node.ID, err)
	k.hint = ""
	switch {
	case v == moved && k.hinted == 0:
		k.hint = hint
	case v == unsure && k.r.Write:
		k.unknown = k.last
		if !k.r.Idempotent {
			return true, k.failure(context.Cause(ctx))
		}
	}
	k.hinted = 0
	return false, nil
}

// choose returns the node to ask, or nil when the map names none.
func (k *call) choose(m *Map, p *Partition) *Node {
	if k.hint != "" {
		for _, n := range m.Nodes {
			if n.ID == k.hint || n.Addr == k.hint || n.HTTP == k.hint {
				k.hinted++
				return n
			}
		}
	}
	if k.r.Write || k.c.o.policy == ReadPrimary {
		return p.Primary
	}
	return k.c.pick(p)
}

func (k *call) target(p *Partition, n *Node) Target {
	return Target{
		Node: n.ID, Addr: n.Addr, Partition: p.ID, Index: p.Index, Epoch: p.Epoch, Primary: n == p.Primary,
		Attempt: k.attempt,
	}
}

// again decides whether there is another attempt, waits for its time, and
// returns the map to use.
func (k *call) again(ctx context.Context, m *Map) (*Map, error) {
	c := k.c
	if k.attempt >= maxTries {
		return nil, k.failure(nil)
	}
	c.mu.Lock()
	granted := c.budget.retry(c.now())
	c.mu.Unlock()
	if !granted {
		return nil, k.failure(errors.New("the retry budget is used up"))
	}
	changed := c.next()
	c.Refresh()
	if k.hint != "" {
		return m, nil // the node that was asked knows better: ask at once
	}
	select {
	case <-time.After(backOff(&k.pause, pauseMax)):
	case <-changed:
	case <-ctx.Done():
		return nil, k.failure(context.Cause(ctx))
	}
	return c.current.Load(), nil
}

// failure is the error of a request that ends without an answer.
func (k *call) failure(cause error) error {
	sentinel := ErrUnavailable
	last := k.last
	if k.unknown != nil {
		sentinel, last = ErrUnknown, k.unknown
	}
	if cause != nil {
		return fmt.Errorf("%w: after %d attempts: %w: %w", sentinel, k.attempt, last, cause)
	}
	return fmt.Errorf("%w: after %d attempts: %w", sentinel, k.attempt, last)
}

// pick returns the next in-sync replica in turn whose circuit is closed; with none such,
// whichever comes first.
func (c *Client) pick(p *Partition) *Node {
	nodes := p.Replicas
	if p.Primary != nil {
		nodes = append([]*Node{p.Primary}, nodes...)
	}
	if len(nodes) == 0 {
		return nil
	}
	start := int(c.turn.Add(1) % uint64(len(nodes))) //#nosec G115 -- less than len(nodes)
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range nodes {
		n := nodes[(start+i)%len(nodes)]
		if s := c.circuit(n.ID); s.open == 0 || c.now() >= s.until {
			return n
		}
	}
	return nodes[start]
}

// circuit returns that of a node. The caller holds mu.
func (c *Client) circuit(id string) *circuit {
	s := c.nodes[id]
	if s == nil {
		s = &circuit{}
		c.nodes[id] = s
	}
	return s
}
