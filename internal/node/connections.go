package node

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/transport/tunnel"
	"github.com/skshohagmiah/clusterkit/internal/util/tasks"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Connections holds both ends of a node's streams: those of routes, caches, tables and the application to other nodes,
// those of clients, and the tunnels that forward a client to another node. Its methods are safe for concurrent use.
type Connections struct {
	lifetime  context.Context // canceled when the node terminates
	config    *config.Config
	ports     *listen.Ports
	ownership *ownership.Manager
	member    *memberSlot

	// services has Options.Services, and the address that Run has published. The map is immutable.
	services atomic.Pointer[map[string]string]

	peerStreams   streams.Mux      // application streams from other nodes
	clientStreams streams.Mux      // application streams from programs outside the cluster
	tunnels       *tunnel.Listener // the connections that other nodes forward to the HTTP API

	pool       *pool.Pool
	callers    *pool.Callers
	heartbeats net.Listener
	tasks      *tasks.Group
}

// newConnections connects a pool to the topology and the cluster port. It starts no goroutine.
func newConnections(
	lifetime context.Context, config *config.Config, logger *slog.Logger, ports *listen.Ports,
	ownership *ownership.Manager, member *memberSlot,
) *Connections {
	c := &Connections{
		lifetime: lifetime, config: config, ports: ports, ownership: ownership, member: member,
		tunnels: tunnel.NewListener(), tasks: tasks.NewGroup(ErrStopped),
	}
	c.services.Store(&config.Services)
	c.heartbeats, _ = c.peerStreams.Listen(pool.HeartbeatProtocol) // A new Mux has no other listener.
	c.callers = pool.NewCallers(c.tasks)
	c.pool = pool.New(pool.Config{
		Lookup:     func(nodeID string) pool.Listing { return pool.ListingOf(ownership.Topology(), nodeID) },
		Dial:       c.dialForPool,
		Tasks:      c.tasks,
		Heartbeats: &pool.HeartbeatConfig{Logger: logger, HasLease: member.hasQuorum},
	})
	return c
}

func (c *Connections) dialForPool(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	kind := peer.App
	if protocol == routeProtocol {
		kind = peer.Route // Clients decide how many of these there are, so they have a quota of their own.
	}
	stream, err := c.dialStream(ctx, kind, nodeID, protocol)
	if err != nil {
		return nil, err
	}
	return stream, nil
}

// run serves heartbeats and passes each topology to the pool, until the node terminates. A stopping node
// thus keeps its connections for as long as it has requests to finish.
func (c *Connections) run(ctx context.Context) error {
	defer c.tasks.Close()
	defer func() { _ = c.heartbeats.Close() }()
	c.tasks.Go(func() { c.callers.ServeHeartbeats(c.heartbeats) })
	changed, unsubscribe := c.ownership.Subscribe()
	defer unsubscribe()
	for wakeup.Wait(ctx, changed) {
		c.pool.Review()
	}
	return nil
}
