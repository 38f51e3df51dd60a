package mesh

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// RouteProtocol is the only protocol on streams of the kind peer.Route.
const RouteProtocol = "http"

// Connections holds both ends of a node's streams: those of routes, caches, tables and the application to other nodes,
// those of clients, and the tunnels that forward a client to another node. Its methods are safe for concurrent use.
type Connections struct {
	lifetime    context.Context // canceled when the node terminates
	config      *config.Config
	dialService DialFunc
	ownership   *ownership.Manager
	peers       func() *Directory // returns nil until the node has found its cluster

	// Services has Options.Services, and the address that Run has published. The map is immutable.
	Services atomic.Pointer[map[string]string]

	PeerStreams   streams.Mux             // application streams from other nodes
	ClientStreams streams.Mux             // application streams from programs outside the cluster
	Tunnels       *streams.TunnelListener // the connections that other nodes forward to the HTTP API

	Pool       *pool.Pool
	Callers    *pool.Callers
	heartbeats net.Listener
	tasks      *wakeup.TaskGroup
}

// DialFunc connects to an address in Options.Services.
type DialFunc func(ctx context.Context, addr string) (net.Conn, error)

// NewConnections connects a pool to the topology and the cluster port. It starts no goroutine.
func NewConnections(
	lifetime context.Context, config *config.Config, logger *slog.Logger, dialService DialFunc,
	manager *ownership.Manager, peers func() *Directory,
) *Connections {
	c := &Connections{
		lifetime: lifetime, config: config, dialService: dialService, ownership: manager, peers: peers,
		Tunnels: streams.NewTunnelListener(), tasks: wakeup.NewTaskGroup(ownership.ErrStopped),
	}
	c.Services.Store(&config.Services)
	c.heartbeats, _ = c.PeerStreams.Listen(pool.HeartbeatProtocol) // A new Mux has no other listener.
	c.Callers = pool.NewCallers(c.tasks)
	c.Pool = pool.New(pool.Config{
		Lookup: func(nodeID string) pool.Listing { return pool.ListingOf(manager.Topology(), nodeID) },
		Dial:   c.dialForPool,
		Tasks:  c.tasks,
		Heartbeats: &pool.HeartbeatConfig{
			Logger: logger, HasLease: c.hasQuorum, OnReconnect: manager.NotifySubscribers,
		},
	})
	return c
}

func (c *Connections) dialForPool(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	kind := peer.App
	if protocol == RouteProtocol {
		kind = peer.Route // Clients decide how many of these there are, so they have a quota of their own.
	}
	stream, err := c.dialStream(ctx, kind, nodeID, protocol)
	if err != nil {
		return nil, err
	}
	return stream, nil
}

// Run serves heartbeats and passes each topology to the pool, until the node terminates. A stopping node
// thus keeps its connections for as long as it has requests to finish.
func (c *Connections) Run(ctx context.Context) error {
	defer c.tasks.Close()
	defer func() { _ = c.heartbeats.Close() }()
	c.tasks.Go(func() { c.Callers.ServeHeartbeats(c.heartbeats) })
	changed, unsubscribe := c.ownership.Subscribe()
	defer unsubscribe()
	for wakeup.Wait(ctx, changed) {
		c.Pool.Review()
	}
	return nil
}

// Disconnected returns the sorted IDs of the active nodes to which this node cannot connect. It returns nil
// without a lease, because the node then does not know which nodes are active.
func (c *Connections) Disconnected() []string {
	if c.hasQuorum() {
		return c.Pool.Disconnected()
	}
	return nil
}

func (c *Connections) hasQuorum() bool { return c.peers().HasQuorum() }

// ListenStream returns a listener for the streams that other nodes open with DialStream.
// It returns topology.ErrConflict if the protocol already has a listener.
func (c *Connections) ListenStream(protocol string) (net.Listener, error) {
	return listenForProtocol(&c.PeerStreams, protocol)
}

// ListenClients is like ListenStream for the streams that programs outside the cluster open at HTTPAddr.
func (c *Connections) ListenClients(protocol string) (net.Listener, error) {
	return listenForProtocol(&c.ClientStreams, protocol)
}

// AcceptStream performs the stream handshake on a client's connection, and passes it to the protocol's
// listener. The connection must carry its authenticated client; see access.OfConn.
func (c *Connections) AcceptStream(conn net.Conn) {
	if access.OfConn(conn) == nil {
		_ = conn.Close() // Without a client, the stream would have the rights of a node.
		return
	}
	c.ClientStreams.ServeConn(c.lifetime, conn, c.config.NodeID, func(net.Conn, string) error { return nil })
}

// listenForProtocol registers a listener with a stream multiplexer.
func listenForProtocol(mux *streams.Mux, protocol string) (net.Listener, error) {
	if err := validateProtocol(protocol); err != nil {
		return nil, err
	}
	l, ok := mux.Listen(protocol)
	if !ok {
		return nil, fmt.Errorf("%w: this node already listens for streams of %q: Close that listener first",
			topology.ErrConflict, protocol)
	}
	return l, nil
}

// DialStream opens a stream to a node that has called ListenStream for the protocol.
func (c *Connections) DialStream(ctx context.Context, nodeID, protocol string) (*streams.Stream, error) {
	if err := validateProtocol(protocol); err != nil {
		return nil, err
	}
	c.Pool.Watch(nodeID) // The application decides when its own streams end.
	return c.dialStream(ctx, peer.App, nodeID, protocol)
}

// dialStream opens a stream of the given kind on a node's cluster port, and performs the stream handshake.
func (c *Connections) dialStream(
	ctx context.Context, kind peer.Kind, nodeID, protocol string,
) (*streams.Stream, error) {
	t := c.ownership.Topology()
	peers := c.peers()
	if !t.Bootstrapped() || peers == nil {
		return nil, ownership.ErrNotReady
	}
	target := t.Node(nodeID)
	if target == nil {
		return nil, fmt.Errorf("%w: there is no node %q: Snapshot lists the nodes", topology.ErrNotFound, nodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, streams.HandshakeTimeout)
	defer cancel()
	conn, err := peers.connect(ctx, kind, target)
	if err != nil {
		return nil, fmt.Errorf("clusterkit: stream of %q to %s: %w", protocol, nodeID, err)
	}
	stream, err := streams.Open(ctx, conn, protocol, c.config.NodeID, nodeID)
	if err != nil {
		return nil, fmt.Errorf("clusterkit: stream of %q to %s: %w", protocol, nodeID, err)
	}
	return stream, nil
}

// maxProtocolBytes is the maximum length of a protocol name.
const maxProtocolBytes = 64

// validateProtocol checks the length of a protocol name.
func validateProtocol(name string) error {
	if len(name) == 0 || len(name) > maxProtocolBytes {
		return fmt.Errorf("%w: the protocol %q has %d bytes: use 1 to 64", topology.ErrInvalid, name, len(name))
	}
	return nil
}

// DialTunnel opens a tunnel to the HTTP API of the member header.Target. It dials only that member's cluster port.
func (c *Connections) DialTunnel(ctx context.Context, header streams.TunnelHeader) (net.Conn, error) {
	peers := c.peers()
	target := c.ownership.Topology().Node(header.Target)
	if peers == nil || target == nil {
		return nil, fmt.Errorf("%s does not know that node", c.config.NodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, streams.TunnelHandshakeTimeout)
	defer cancel()
	c.Pool.Watch(target.ID)
	conn, err := peers.connect(ctx, peer.Tunnel, target)
	if err != nil {
		return nil, err
	}
	if err := streams.OpenTunnel(ctx, conn, header); err != nil {
		return nil, fmt.Errorf("tunnel to %s: %w", conn.RemoteAddr(), err)
	}
	return conn, nil
}

// DialService connects to one of this node's Options.Services.
func (c *Connections) DialService(ctx context.Context, name string) (net.Conn, error) {
	addr, ok := (*c.Services.Load())[name]
	if !ok {
		return nil, fmt.Errorf("%s has not registered that service", c.config.NodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, streams.TunnelHandshakeTimeout)
	defer cancel()
	return c.dialService(ctx, addr)
}

// Relay copies data between a client and its destination, until either disconnects or the node terminates.
func (c *Connections) Relay(client, destination net.Conn) {
	netutil.Relay(c.lifetime, client, destination)
}

// AcceptTunnels passes the tunnels that other nodes open to the HTTP server, until the cluster port closes.
func (c *Connections) AcceptTunnels(ctx context.Context, source net.Listener) error {
	var handshakes sync.WaitGroup
	defer handshakes.Wait()
	for {
		conn, err := source.Accept()
		if err != nil {
			return nil // The port reports why it has closed.
		}
		handshakes.Go(func() {
			header, err := streams.ReadTunnelHeader(ctx, conn, c.config.NodeID)
			if err != nil {
				return // The forwarding node reports the failure to the client.
			}
			if !localauth.IsSameHost(conn) {
				// A client on the forwarding node's machine is not on this one, and must not
				// start local authentication, which reveals the path of DataDir.
				header.Entry = ""
			}
			c.Tunnels.Deliver(ctx, conn, header)
		})
	}
}
