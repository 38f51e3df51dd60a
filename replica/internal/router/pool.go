package router

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/tasks"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	dialTimeout = 3 * time.Second
	// redialDelay is how long callers share the error of a failed dial. When a node dies, all its callers
	// retry together, and the other nodes need the CPU for the failover.
	redialDelay = 50 * time.Millisecond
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

// PoolConfig holds the dependencies of a Pool. Cluster, Dial and Tasks are required.
type PoolConfig struct {
	Cluster Cluster
	// Dial opens a stream with the given protocol to a node.
	Dial func(ctx context.Context, node, protocol string) (net.Conn, error)
	// Tasks runs the connections. Closing it closes them.
	Tasks *tasks.Group
	// SeparateClients sends the requests of clients on connections of their own. Nodes set it.
	SeparateClients bool
}

// Pool is a Transport that dials each node on first use, and shares the connection among all calls.
type Pool struct {
	config PoolConfig

	mu          sync.Mutex
	connections map[connectionKey]*connection
	// version is that of the last reviewed routes. routesChanged is closed and replaced when it changes.
	version       uint64
	routesChanged chan struct{}
}

// NewPool returns a pool without connections.
func NewPool(config PoolConfig) *Pool {
	return &Pool{config: config, connections: make(map[connectionKey]*connection), routesChanged: make(chan struct{})}
}

// connectionKey identifies a connection of a pool. A primary limits the requests and watches of each connection,
// so a node sends those of its clients on a second one.
type connectionKey struct {
	node       string
	forClients bool
}

// connection is a pool's connection to one node, or its attempt to make one.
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
func (p *Pool) connect(ctx context.Context, node string) (*rpc.Client, error) {
	key := connectionKey{node: node, forClients: p.config.SeparateClients && policy.IsForClient(ctx)}
	p.mu.Lock()
	c := p.connections[key]
	if c == nil {
		c = p.startConnection(key)
	}
	routesChanged := p.routesChanged
	p.mu.Unlock()
	if c == nil {
		return nil, p.config.Tasks.Err()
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

// startConnection dials a node in the background. It returns nil if the pool is closed. The caller holds p.mu.
func (p *Pool) startConnection(key connectionKey) *connection {
	ctx, cancel := context.WithCancel(p.config.Tasks.Context())
	c := &connection{close: cancel, dialed: make(chan struct{})}
	c.address, _ = p.config.Cluster.Routes().Address(key.node)
	started := p.config.Tasks.Go(func() {
		defer cancel()
		p.runConnection(ctx, key.node, c)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.connections[key] == c {
			delete(p.connections, key)
		}
	})
	if !started {
		return nil
	}
	p.connections[key] = c
	return c
}

func (p *Pool) runConnection(ctx context.Context, node string, c *connection) {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	conn, err := p.config.Dial(dialCtx, node, access.TableProtocol)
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

// Send implements Transport.
func (p *Pool) Send(ctx context.Context, node string, request *protocol.Request, response *protocol.Response) error {
	client, err := p.connect(ctx, node)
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

// Review implements Transport. It also closes the connections to nodes that have failed or moved.
func (p *Pool) Review(routes Routes) (waiting bool) {
	p.mu.Lock()
	connections := maps.Clone(p.connections)
	if routes.Version() != p.version {
		p.version = routes.Version()
		close(p.routesChanged)
		p.routesChanged = make(chan struct{})
	}
	for key, c := range connections {
		address, active := routes.Address(key.node)
		if !active || address != c.address {
			c.close()
			delete(p.connections, key)
		}
	}
	p.mu.Unlock()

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
			p.config.Tasks.Go(func() { p.abortAfterTimeout(routes, node, client) })
		}
	}
	return waiting
}

// abortAfterTimeout ends the requests to which a former primary does not respond in time. Its response tells
// whether a write has taken effect. The new primary cannot always tell that, because it may have started from a
// snapshot.
func (p *Pool) abortAfterTimeout(reviewed Routes, node string, client *rpc.Client) {
	if !wakeup.Sleep(p.config.Tasks.Context(), formerPrimaryTimeout) {
		return
	}
	current := p.config.Cluster.Routes()
	client.Abort(func(lane int) bool {
		return needsOtherNode(reviewed, node, lane) && needsOtherNode(current, node, lane)
	})
}

// needsOtherNode reports whether the requests on a lane need a primary that is not the given node.
func needsOtherNode(routes Routes, node string, lane int) bool {
	partition := lane &^ laneWatch >> laneTableBits
	if lane&laneAnyReplica != 0 || partition >= routes.PartitionCount() {
		return false
	}
	primary, _ := routes.Primary(partition)
	return primary != node
}
