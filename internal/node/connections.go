package node

import (
	"context"
	"net"

	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/util/tasks"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// connections holds both ends of the connections that routes, caches and tables have with other nodes.
type connections struct {
	pool       *pool.Pool
	callers    *pool.Callers
	heartbeats net.Listener
	tasks      *tasks.Group
}

// newConnections connects a pool to the topology and the cluster port. It starts no goroutine.
func (n *Node) newConnections() connections {
	group := tasks.NewGroup(ErrStopped)
	heartbeats, _ := n.peerStreams.Listen(pool.HeartbeatProtocol) // A new node has no other listener.
	return connections{
		heartbeats: heartbeats, tasks: group, callers: pool.NewCallers(group),
		pool: pool.New(pool.Config{
			Lookup:     func(nodeID string) pool.Listing { return pool.ListingOf(n.Topology(), nodeID) },
			Dial:       n.dialForPool,
			Tasks:      group,
			Heartbeats: &pool.HeartbeatConfig{Logger: n.logger, HasLease: n.hasLease},
		}),
	}
}

func (n *Node) dialForPool(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	kind := peer.App
	if protocol == routeProtocol {
		kind = peer.Route // Clients decide how many of these there are, so they have a quota of their own.
	}
	stream, err := n.dialStream(ctx, kind, nodeID, protocol)
	if err != nil {
		return nil, err
	}
	return stream, nil
}

// runConnections serves heartbeats and passes each topology to the pool, until the node terminates. A stopping node
// thus keeps its connections for as long as it has requests to finish.
func (n *Node) runConnections(ctx context.Context) error {
	c := n.connections
	defer c.tasks.Close()
	defer func() { _ = c.heartbeats.Close() }()
	c.tasks.Go(func() { c.callers.ServeHeartbeats(c.heartbeats) })
	changed, unsubscribe := n.Subscribe()
	defer unsubscribe()
	for wakeup.Wait(ctx, changed) {
		c.pool.Review()
	}
	return nil
}
