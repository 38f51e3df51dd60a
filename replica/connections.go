package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rpc"
)

const (
	dialTimeout = 3 * time.Second
	// redialDelay is how long callers share the error of a failed dial. When a node dies, all its callers
	// retry together, and the other nodes need the CPU for the failover.
	redialDelay = 50 * time.Millisecond
	// reviewInterval is how often the router reviews the requests in flight while the routes do not change.
	reviewInterval = time.Second
	// formerPrimaryTimeout is how long a request waits for an active node that has transferred its primary role.
	// Such a node waits for no disk or replica. It responds within a round trip, unless it runs a slow Method.
	formerPrimaryTimeout = 250 * time.Millisecond
)

// The lanes of a connection share it equally. A lane's number consists of the partition, a hash of the
// table, and these flags.
const (
	laneTableBits = 8
	// laneAnyReplica marks requests that do not need the primary.
	laneAnyReplica = 1 << 28
	// laneWatch marks long polls.
	laneWatch = 1 << 29
)

func laneOf(request *protocol.Request) int {
	table := request.Range.Table
	if len(request.Keys) > 0 {
		table = request.Keys[0].Table
	} else if request.Op == protocol.OpWrite {
		table = request.Write.Scope.Table
	}
	lane := request.Partition<<laneTableBits | int(xxhash.Sum64String(table)%(1<<laneTableBits))
	switch request.Op {
	case protocol.OpGetStale:
		lane |= laneAnyReplica
	case protocol.OpWatchKey, protocol.OpChanges:
		lane |= laneWatch
	}
	return lane
}

// connectionKey identifies a connection of a router. A primary limits the requests and watches of each connection,
// so a node sends those of its clients on a second one.
type connectionKey struct {
	node       string
	forClients bool
}

// connection is the router's connection to one node, or its attempt to make one.
type connection struct {
	address string
	close   context.CancelFunc
	// dialed is closed when the dial has ended. Then either client or err is set.
	dialed chan struct{}
	client atomic.Pointer[rpc.Client]
	err    error
}

var errRoutesChanged = errors.New("the routes changed during the dial")

// connect returns the client for a node. It dials the node if necessary.
func (r *router) connect(ctx context.Context, routes routes, node string) (*rpc.Client, error) {
	key := connectionKey{node: node, forClients: r.local != nil && policy.IsForClient(ctx)}
	r.mu.Lock()
	c := r.connections[key]
	if c == nil && r.ctx.Err() == nil {
		c = r.startConnection(routes, key)
	}
	routesChanged := r.routesChanged
	r.mu.Unlock()
	if c == nil {
		return nil, r.closedErr
	}
	if client := c.client.Load(); client != nil {
		return client, nil
	}
	select {
	case <-c.dialed:
		return c.client.Load(), c.err
	case <-routesChanged:
		return nil, errRoutesChanged
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// startConnection dials a node in the background. The caller holds r.mu.
func (r *router) startConnection(routes routes, key connectionKey) *connection {
	ctx, cancel := context.WithCancel(r.ctx)
	c := &connection{close: cancel, dialed: make(chan struct{})}
	c.address, _ = routes.address(key.node)
	r.connections[key] = c
	r.tasks.Go(func() {
		defer cancel()
		r.runConnection(ctx, key.node, c)
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.connections[key] == c {
			delete(r.connections, key)
		}
	})
	return c
}

func (r *router) runConnection(ctx context.Context, node string, c *connection) {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	conn, err := r.cluster.dial(dialCtx, node)
	cancel()
	if err != nil {
		c.err = err
		close(c.dialed)
		wakeup.Sleep(ctx, redialDelay)
		return
	}
	client := rpc.NewClient(conn)
	c.client.Store(client)
	close(c.dialed)
	_ = client.Run(ctx) // The calls in flight return the error.
}

// call sends a request to another process. An error that matches rpc.ErrNotSent means that it did not arrive.
func (r *router) call(
	ctx context.Context, routes routes, node string, request *protocol.Request, response *protocol.Response,
) error {
	client, err := r.connect(ctx, routes, node)
	if err != nil {
		return fmt.Errorf("%w: %w", rpc.ErrNotSent, err)
	}
	buffer := requestBuffers.Get().(*[]byte)
	*buffer = request.AppendTo((*buffer)[:0])
	encoded, err := client.Call(ctx, laneOf(request), *buffer)
	requestBuffers.Put(buffer)
	if err != nil {
		return err
	}
	return response.Decode(encoded)
}

var requestBuffers = sync.Pool{New: func() any { return new([]byte) }}

// followRoutes ends the requests that wait for a node that is no longer their primary, and wakes the
// callers that wait for new routes.
func (r *router) followRoutes() {
	var version uint64
	for r.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(r.ctx, reviewInterval)
		if err := r.cluster.waitVersion(ctx, version+1); err != nil {
			wakeup.Sleep(ctx, redialDelay)
		}
		cancel()
		routes := r.cluster.routes()
		if routes == nil {
			continue
		}
		changed := routes.version() != version
		version = routes.version()
		waiting := r.reviewConnections(routes, changed)
		if waiting && !changed {
			r.refreshRoutes() // The node that sends the routes may hang too.
		}
	}
}

// reviewConnections reports whether any request other than a watch is in flight.
func (r *router) reviewConnections(routes routes, changed bool) (waiting bool) {
	r.mu.Lock()
	connections := maps.Clone(r.connections)
	if changed {
		close(r.routesChanged)
		r.routesChanged = make(chan struct{})
	}
	for key, c := range connections {
		address, active := routes.address(key.node)
		if !active || address != c.address {
			c.close()
			delete(r.connections, key)
		}
	}
	r.mu.Unlock()

	for key, c := range connections {
		node := key.node
		client := c.client.Load()
		if client == nil {
			waiting = true
			continue
		}
		awaitsFormerPrimary := false
		client.Abort(func(lane int) bool {
			if lane&laneWatch != 0 {
				return needsOtherNode(routes, node, lane)
			}
			waiting = true
			awaitsFormerPrimary = awaitsFormerPrimary || needsOtherNode(routes, node, lane)
			return false
		})
		if awaitsFormerPrimary {
			r.spawn(func() { r.abortAfterTimeout(routes, node, client) })
		}
	}
	return waiting
}

// abortAfterTimeout ends the requests to which a former primary does not respond in time. Its response tells
// whether a write has taken effect. The new primary cannot always tell that, because it may have started from a
// snapshot.
func (r *router) abortAfterTimeout(reviewed routes, node string, client *rpc.Client) {
	if !wakeup.Sleep(r.ctx, formerPrimaryTimeout) {
		return
	}
	current := r.cluster.routes()
	client.Abort(func(lane int) bool {
		return needsOtherNode(reviewed, node, lane) && needsOtherNode(current, node, lane)
	})
}

// needsOtherNode reports whether the requests on a lane need a primary that is not the given node.
func needsOtherNode(routes routes, node string, lane int) bool {
	partition := lane &^ laneWatch >> laneTableBits
	if lane&laneAnyReplica != 0 || partition >= routes.partitionCount() {
		return false
	}
	primary, _ := routes.primary(partition)
	return primary != node
}

// refreshRoutes asks for new routes, at most once per redialDelay.
func (r *router) refreshRoutes() {
	r.mu.Lock()
	due := time.Since(r.refreshedAt) >= redialDelay
	if due {
		r.refreshedAt = time.Now()
	}
	r.mu.Unlock()
	if due {
		r.cluster.refresh()
	}
}
