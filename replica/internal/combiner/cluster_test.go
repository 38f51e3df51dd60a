package combiner_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// This file models the nodes, the routes and the network, and injects their faults.

const (
	maxPartitions = 8
	// maxDelay limits how long a fault delays a message or new routes.
	maxDelay = 500 * time.Millisecond
)

var (
	nodes = []string{"n1", "n2", "n3"}

	errClosed = errors.New("the client is closed")
	errReset  = errors.New("the connection was reset")
)

// cluster is everything behind the transports of the routers.
type cluster struct {
	t       *testing.T
	random  random
	reached *coverage
	// faultPercent is the probability of each fault of a message.
	faultPercent atomic.Int32
	// background has the messages in flight, the timers, and the rounds of methods.
	background sync.WaitGroup
	clients    []*client
	// methods has the combiner of each node.
	methods map[string]*combiner.Combiner

	mu        sync.Mutex
	version   uint64
	primaries []*primary
	fullUntil time.Time
}

func newCluster(t *testing.T, random random, reached *coverage) *cluster {
	c := &cluster{t: t, random: random, reached: reached, methods: make(map[string]*combiner.Combiner)}
	c.primaries = []*primary{new(primary).successor(nodes[0], 0)}
	for _, node := range nodes {
		slots := make(chan struct{}, 1)
		c.methods[node] = combiner.New(combiner.Config{
			Spawn: func(task func()) bool {
				c.background.Go(task)
				return true
			},
			Send: func(ctx context.Context, _ string, request *protocol.Request, response *protocol.Response) error {
				*response = c.serve(ctx, node, request)
				return nil
			},
			Slots: func(string, bool) chan struct{} { return slots },
		})
	}
	c.clients = []*client{newClient(c), newClient(c)}
	c.publishRoutes()
	return c
}

// inject reports whether a fault hits the current message.
func (c *cluster) inject(fault event) bool {
	hits := c.random.percent(int(c.faultPercent.Load()))
	if hits {
		c.reached.add(fault)
	}
	return hits
}

// after calls f with c.mu held after a delay.
func (c *cluster) after(delay time.Duration, f func()) {
	c.background.Go(func() {
		time.Sleep(delay)
		c.mu.Lock()
		defer c.mu.Unlock()
		f()
	})
}

// disturb causes one fault that concerns a whole partition or the whole cluster.
func (c *cluster) disturb(random random) {
	c.mu.Lock()
	defer c.mu.Unlock()
	partition := random.IntN(len(c.primaries))
	switch n := random.IntN(100); {
	case n < 3:
		c.fullUntil = time.Now().Add(random.upTo(4 * time.Second))
	case n < 20 && len(c.primaries) < maxPartitions:
		c.split()
	case n < 45:
		p := c.primaries[partition]
		p.forgotten = p.committed
	case n < 55:
		c.failOver(partition, "")
		node := pick(random, nodes...)
		c.after(random.upTo(maxDelay), func() { c.assignPrimaries(node) })
	default:
		c.failOver(partition, pick(random, nodes...))
	}
}

// failOver starts a new epoch, which keeps a random prefix of the uncommitted entries.
func (c *cluster) failOver(partition int, node string) {
	p := c.primaries[partition]
	lost := c.random.IntN(len(p.log) - p.committed + 1)
	if lost > 0 {
		c.reached.add(eventLostEntry)
	}
	close(p.ended)
	c.primaries[partition] = p.successor(node, len(p.log)-lost)
	c.publishRoutes()
}

// assignPrimaries gives a node all partitions that have no primary.
func (c *cluster) assignPrimaries(node string) {
	for partition, p := range c.primaries {
		if p.node == "" {
			c.reached.add(eventNoPrimary)
			c.failOver(partition, node)
		}
	}
}

// split doubles the partitions. Both children start a new epoch with their parent's log.
func (c *cluster) split() {
	for partition, p := range slices.Clone(c.primaries) {
		close(p.ended)
		c.primaries[partition] = p.successor(p.node, len(p.log))
		c.primaries = append(c.primaries, p.successor(p.node, len(p.log)))
	}
	c.publishRoutes()
}

// publishRoutes sends new routes to each client with a delay of its own.
func (c *cluster) publishRoutes() {
	c.version++
	latest := &routes{version: c.version, primaries: slices.Clone(c.primaries)}
	for _, cl := range c.clients {
		c.after(c.random.upTo(pick(c.random, time.Millisecond, maxDelay/10, maxDelay)), func() {
			if cl.routes == nil || cl.routes.version < latest.version {
				cl.routes = latest
				close(cl.routesChanged)
				cl.routesChanged = make(chan struct{})
			}
		})
	}
}

// serveMethod passes a call to a node's combiner, as the node's handler does. The argument is an encoded function.
func (c *cluster) serveMethod(ctx context.Context, node string, request *protocol.Request) protocol.Response {
	c.mu.Lock()
	routing := combiner.Routing{
		Shard:           router.Shard{Partition: request.Partition, Count: len(c.primaries)},
		TopologyVersion: c.version,
	}
	c.mu.Unlock()
	if request.PartitionCount != routing.Count {
		return protocol.Response{Status: protocol.StatusRedirect}
	}
	outcomes := make(chan combiner.Outcome, 1)
	m := &combiner.Modification{
		Key:           request.Keys[0],
		Call:          request.Write.Calls[0],
		Routing:       routing,
		NeedsRevision: request.Method.NeedsRevision,
		Finish: func(outcome combiner.Outcome) {
			outcomes <- outcome
			close(outcomes) // A second outcome panics.
		},
	}
	m.Apply = func(state *combiner.State) ([]byte, error) {
		if c.inject(faultCanceledInMethod) {
			c.methods[node].Abandon(m, context.Canceled)
		}
		return decodeFunction(c.t, request.Method.Argument).apply(state)
	}
	m.Deadline, _ = ctx.Deadline()
	c.methods[node].Enqueue(m)
	stop := context.AfterFunc(ctx, func() { c.methods[node].Abandon(m, context.Canceled) })
	defer stop()
	outcome := <-outcomes
	response := outcome.Response
	response.Call = 0
	if outcome.ApplyErr != nil {
		failure := tableerr.NewMethodError(outcome.ApplyErr)
		response.Status = protocol.StatusMethodFailed
		response.Message = failure.Message
		response.Result = []byte(failure.Identity)
	}
	return response
}

// routes implements router.Routes. The first byte of a key determines its partition.
type routes struct {
	version   uint64
	primaries []*primary
}

func (r *routes) ClusterID() string                  { return "cluster" }
func (r *routes) Version() uint64                    { return r.version }
func (r *routes) PartitionCount() int                { return len(r.primaries) }
func (r *routes) Locate(name string) int             { return int(name[0]) % len(r.primaries) }
func (r *routes) InSync(int) []string                { return nodes }
func (r *routes) Address(node string) (string, bool) { return node, true }

func (r *routes) Primary(partition int) (string, uint64) {
	return r.primaries[partition].node, r.primaries[partition].epoch
}

// client is a process with a router. It implements router.Cluster and router.Transport.
type client struct {
	cluster *cluster
	tasks   *wakeup.TaskGroup
	router  *router.Router
	updater *combiner.Updater
	// closedAt is zero unless the client was closed during the calls.
	closedAt time.Time

	// cluster.mu guards these fields.
	routes        *routes
	routesChanged chan struct{}
}

func newClient(c *cluster) *client {
	cl := &client{cluster: c, tasks: wakeup.NewTaskGroup(errClosed), routesChanged: make(chan struct{})}
	cl.router = router.New(router.Config{Cluster: cl, Transport: cl, Tasks: cl.tasks})
	cl.updater = combiner.NewUpdater(cl.router)
	return cl
}

func (*client) Refresh()        {}
func (*client) Err() error      { return nil }
func (*client) Diagnose() error { return nil }

// Review has nothing to end, because a former primary responds, and a lost message resets the connection.
func (*client) Review(router.Routes) bool { return false }

func (cl *client) Routes() router.Routes {
	cl.cluster.mu.Lock()
	defer cl.cluster.mu.Unlock()
	if cl.routes == nil {
		return nil
	}
	return cl.routes
}

func (cl *client) WaitVersion(ctx context.Context, version uint64) error {
	for {
		cl.cluster.mu.Lock()
		current, changed := cl.routes, cl.routesChanged
		cl.cluster.mu.Unlock()
		if current != nil && current.version >= version {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-cl.tasks.Context().Done():
			return errClosed
		}
	}
}

func (cl *client) Send(ctx context.Context, node string, request *protocol.Request, response *protocol.Response) error {
	c := cl.cluster
	if c.inject(faultNotSent) {
		return rpc.ErrNotSent
	}
	m := &message{node: node, response: make(chan []byte, 1), timeout: time.Hour}
	if err := m.request.Decode(request.AppendTo(nil)); err != nil {
		c.t.Errorf("cannot decode a request: %v", err)
	}
	if deadline, ok := ctx.Deadline(); ok {
		m.timeout = time.Until(deadline)
	}
	defer m.senderLeft.Store(true)

	responses := m.response
	var reset <-chan time.Time
	switch {
	case c.inject(faultDroppedRequest):
		reset = time.After(c.random.upTo(maxDelay / 5))
	case c.inject(faultDroppedResponse):
		responses = nil
		reset = time.After(c.random.upTo(maxDelay / 5))
		c.background.Go(func() { c.deliver(m, c.latency()) })
	case c.inject(faultEarlyReset):
		// The request races with its retry.
		reset = time.After(c.random.upTo(time.Millisecond))
		c.background.Go(func() { c.deliver(m, c.random.upTo(maxDelay/20)) })
	default:
		c.background.Go(func() { c.deliver(m, c.latency()) })
	}
	select {
	case encoded := <-responses:
		return response.Decode(encoded)
	case <-reset:
		return errReset
	case <-ctx.Done():
		return ctx.Err()
	case <-cl.tasks.Context().Done():
		return errClosed
	}
}

// message is a request in flight.
type message struct {
	node    string
	request protocol.Request
	// timeout starts when the request arrives, so a delayed request outlives its caller.
	timeout    time.Duration
	response   chan []byte
	senderLeft atomic.Bool
}

func (c *cluster) latency() time.Duration {
	if c.inject(faultDelay) {
		return c.random.upTo(maxDelay)
	}
	return c.random.upTo(2 * time.Millisecond)
}

func (c *cluster) deliver(m *message, delay time.Duration) {
	time.Sleep(delay)
	isLate := m.senderLeft.Load()
	if c.inject(faultCanceledOnNode) {
		m.timeout = c.random.upTo(20 * time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(context.Background(), m.timeout)
	defer cancel()
	serve := c.serve
	if m.request.Op == protocol.OpMethod {
		serve = c.serveMethod
	}
	response := serve(ctx, m.node, &m.request)
	if isLate && response.Status == protocol.StatusOK && len(m.request.Write.Mutations) > 0 {
		c.reached.add(eventLateWrite)
	}
	if response.Status == protocol.StatusForgotten && m.request.Write.Calls[0].Attempt == 0 && !m.senderLeft.Load() {
		c.t.Errorf("a first attempt has failed, because it reuses the ID of a retried request: %+v", m.request.Write)
	}
	time.Sleep(c.latency())
	m.response <- response.AppendTo(nil)
}
