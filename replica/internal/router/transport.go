package router

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// formerPrimaryTimeout is how long a request waits for an active node that has transferred its primary role.
// Such a node waits for no disk or replica. It responds within a round trip, unless it runs a slow Method.
const formerPrimaryTimeout = 250 * time.Millisecond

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
	case protocol.OpReadLog:
		if request.Through.Index != 0 {
			lane |= laneAnyReplica
		}
	case protocol.OpWatchKey, protocol.OpChanges, protocol.OpWatchQuery:
		lane |= laneWatch
	}
	return lane
}

// poolTransport is a Transport that sends all requests for a node over a shared connection of a pool.
type poolTransport struct {
	cluster Cluster
	pool    *pool.Pool
	conns   *rpc.SharedConns
	tasks   *wakeup.TaskGroup
	// separateClients sends the requests of clients on connections of their own. Nodes set it.
	separateClients bool

	mu sync.Mutex
	// version is that of the last reviewed routes. routesChanged is closed and replaced when it changes.
	version       uint64
	routesChanged chan struct{}
}

func newPoolTransport(cluster Cluster, peers *pool.Pool, group *wakeup.TaskGroup) *poolTransport {
	return &poolTransport{
		cluster: cluster, pool: peers, conns: rpc.NewSharedConns(peers, access.TableProtocol), tasks: group,
		routesChanged: make(chan struct{}),
	}
}

// newClientPool returns the pool of a program outside the cluster. Its routes say only whether a node is active.
func newClientPool(cluster Cluster, dial pool.DialFunc, group *wakeup.TaskGroup) *pool.Pool {
	lookup := func(node string) pool.Listing {
		if address, active := cluster.Routes().Address(node); active {
			return pool.Listing{Status: pool.Active, Process: pool.Process{Address: address}}
		}
		return pool.Listing{Status: pool.Failed}
	}
	return pool.New(pool.Config{Lookup: lookup, Dial: dial, Tasks: group})
}

var errRoutesChanged = errors.New("the routes changed during the dial")

// connect returns the client for a node. It waits for a dial until the routes change.
func (p *poolTransport) connect(ctx context.Context, node string) (*rpc.Client, error) {
	key := rpc.ConnKey{NodeID: node, ForClients: p.separateClients && policy.IsForClient(ctx)}
	shared, err := p.conns.Get(key)
	if err != nil {
		return nil, err
	}
	if client, _ := shared.Client(); client != nil {
		return client, nil
	}
	p.mu.Lock()
	routesChanged := p.routesChanged
	p.mu.Unlock()
	select {
	case <-shared.Dialed():
		return shared.Client()
	case <-routesChanged:
		return nil, errRoutesChanged
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Send implements Transport.
func (p *poolTransport) Send(
	ctx context.Context, node string, request *protocol.Request, response *protocol.Response,
) error {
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

// Review implements Transport.
func (p *poolTransport) Review(routes Routes) (waiting bool) {
	p.mu.Lock()
	if routes.Version() != p.version {
		p.version = routes.Version()
		close(p.routesChanged)
		p.routesChanged = make(chan struct{})
	}
	p.mu.Unlock()
	p.pool.Review()

	for _, shared := range p.conns.All() {
		node := shared.NodeID
		client, _ := shared.Client()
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
			p.tasks.Go(func() { p.abortAfterTimeout(routes, node, client) })
		}
	}
	return waiting
}

// abortAfterTimeout ends the requests to which a former primary does not respond in time. Its response tells
// whether a write has taken effect. The new primary cannot always tell that, because it may have started from a
// snapshot.
func (p *poolTransport) abortAfterTimeout(reviewed Routes, node string, client *rpc.Client) {
	if !wakeup.Sleep(p.tasks.Context(), formerPrimaryTimeout) {
		return
	}
	current := p.cluster.Routes()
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
