package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

const (
	// directHeadStart is how long a direct connection may take before the client also tries forwarding.
	// It is the Connection Attempt Delay of Happy Eyeballs (RFC 8305).
	directHeadStart = 250 * time.Millisecond
	// headStartInterval is how often direct connections to a node get that head start while they keep losing.
	headStartInterval = 30 * time.Second
	// verifyTimeout limits the check of an advertised address.
	verifyTimeout = 3 * time.Second
	// workingAddrTimeout limits a connection to an address that has worked so far. It leaves time for a tunnel.
	workingAddrTimeout = 2 * time.Second
	// minTunnelAttempts is how often the client tries to open a tunnel, even with a single seed. A load
	// balancer sends each attempt to another node.
	minTunnelAttempts = 3
)

// Forwarding selects whether a client connects to a node's advertised addresses, or asks the node at a seed
// address to forward the connection.
//
// Forwarding needs credentials, such as a token or a client certificate. They and TLS are end to end, so the target
// authenticates the client itself. A load balancer at the seed address must pass TCP through, or pass on the Upgrade
// header of plain HTTP/1.1. The check of an advertised address only prevents accidents; HTTPS authenticates the node.
//
// A node that stops closes the connections that it forwards, even in a planned restart. Tables then repeat their calls.
// A request of Transport that is in flight fails with ErrUnknown.
type Forwarding uint8

const (
	// ForwardAuto connects directly if the node responds at its advertised address. It uses forwarding if that
	// address is unreachable, belongs to something else, or takes 250 ms longer than forwarding does.
	//
	// The client checks an address once for each process of its node, so 100 connections need one check. While the
	// address works, the client tries no forwarding. It checks again after a connection to the node has failed or the
	// node has closed one, and after the node was down.
	//
	// If another server takes over the address before the client has noticed any of that, it can receive the
	// application's requests, but not the token of WithAuthToken.
	ForwardAuto Forwarding = iota
	// ForwardAlways connects only to the seeds.
	ForwardAlways
	// ForwardNever connects directly, and does not check what listens at an advertised address.
	ForwardNever
)

// WithForwarding selects how the client reaches the nodes. Default: ForwardAuto.
func WithForwarding(f Forwarding) Option { return func(o *options) { o.forwarding = f } }

// errWrongNode means that an advertised address leads to a node with another NodeID or cluster ID.
var errWrongNode = errors.New("the address belongs to another node or another cluster")

// dialFunc opens a connection in one particular way. It returns promptly when ctx is done.
type dialFunc func(ctx context.Context) (net.Conn, error)

// DialContext connects to Node.Addr or Node.HTTP, directly or through a seed; see [Forwarding]. It dials any
// other address directly, as well as one that several active nodes share. Client.HTTP uses it. Pass it to the
// clients of other protocols, such as gRPC. The caller must close the connection.
//
// A forwarded connection cannot be half-closed. The error is a *net.OpError.
func (c *Client) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	routes := c.Routes()
	nodes := routes.nodesAt(addr)
	if len(nodes) != 1 {
		ctx, cancel := c.dialScope(ctx)
		defer cancel()
		return c.dialTCP(ctx, network, addr)
	}
	conn, err := c.dialNode(ctx, routes, nodes[0], addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: netutil.TCPAddr(addr), Err: err}
	}
	return conn, nil
}

// dialNode connects to addr, which is the address of the node's HTTP API or of its service.
func (c *Client) dialNode(ctx context.Context, routes *Routes, node *Node, addr string) (net.Conn, error) {
	direct := func(ctx context.Context) (net.Conn, error) { return c.dialTCP(ctx, "tcp", addr) }
	if addr == node.HTTP {
		return c.connect(ctx, routes, node, addr, direct, c.tunnelDialer(routes, node))
	}
	conn, err := c.connect(ctx, routes, node, addr, direct, func(ctx context.Context) (net.Conn, error) {
		path := streams.TunnelPath + "?service=" + url.QueryEscape(cmp.Or(c.opts.service, keyed.Service))
		return c.upgradeInTunnel(ctx, routes, node, path, streams.TunnelUpgrade)
	})
	// A firewall may open the service and hide the API. Without forwarding, the service's address is the only
	// option, although the client cannot check it.
	if unreachable, ok := errors.AsType[*unreachableError](err); ok && unreachable.isOnlyUnverified() {
		if conn, directErr := direct(ctx); directErr == nil {
			return conn, nil
		}
	}
	return conn, err
}

// connect opens a connection to a node with one of two functions, according to the forwarding mode. addr is the
// address that direct dials.
func (c *Client) connect(
	ctx context.Context, routes *Routes, node *Node, addr string, direct, forwarded dialFunc,
) (net.Conn, error) {
	if !c.beginRequest() {
		return nil, ErrClosed
	}
	defer c.tasks.Done()
	ctx, cancel := c.dialScope(ctx)
	defer cancel()
	switch {
	case c.opts.forwarding == ForwardAlways:
		return forwarded(ctx)
	case !c.verifiesAddresses(routes):
		return direct(ctx)
	case c.checks.works(node, addr):
		// A slow node is probably busy, and a tunnel would add to its work.
		directCtx, cancel := context.WithTimeout(ctx, workingAddrTimeout)
		defer cancel()
		if conn, err := direct(directCtx); err == nil {
			c.recordPath(node, false, false)
			return conn, nil
		}
		c.checks.forgetAddr(addr) // Even a denial may have come from another server.
	}
	return c.raceTunnel(ctx, routes, node, addr, direct, forwarded)
}

// raceTunnel implements connect for an address that is not known to work. It checks the node and connects directly.
// If that fails or is slow, it also tries forwarding.
func (c *Client) raceTunnel(
	ctx context.Context, routes *Routes, node *Node, addr string, direct, forwarded dialFunc,
) (net.Conn, error) {
	verified := false
	verifyAndDial := func(ctx context.Context) (net.Conn, error) {
		check, err := c.verify(ctx, routes, node)
		if err != nil {
			return nil, err
		}
		verified = true
		conn, err := direct(ctx)
		if err == nil {
			c.checks.markReached(check, addr)
		}
		return conn, err
	}
	headStart := c.headStartFor(node)
	conn, winner, errs := hedge(ctx, headStart, verifyAndDial, forwarded)
	c.recordPath(node, winner == 1, headStart > 0 && errors.Is(errs[0], context.Canceled))
	switch {
	case conn != nil:
		return conn, nil
	case errs[1] == nil: // The direct failure was permanent.
		return nil, errs[0]
	}
	return nil, &unreachableError{
		direct: errs[0], forwarded: errs[1], verified: verified, needsForwarding: !c.reachedDirectly.Load(),
	}
}

// dialScope limits a dial to streams.HandshakeTimeout and to the lifetime of the client.
func (c *Client) dialScope(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, streams.HandshakeTimeout)
	stopWatchingClose := context.AfterFunc(c.ctx, cancel)
	return ctx, func() {
		stopWatchingClose()
		cancel()
	}
}

// unreachableError means that both a direct and a forwarded connection have failed.
type unreachableError struct {
	direct, forwarded error
	// verified is true if the node responded at its advertised address.
	verified bool
	// needsForwarding is true if no node has ever responded at its advertised address.
	needsForwarding bool
}

func (e *unreachableError) Error() string {
	return fmt.Sprintf("%v; forwarding failed too: %v", e.direct, e.forwarded)
}

// Unwrap omits the error of forwarding if the client does not depend on it. An ErrDenied from a seed would
// otherwise turn the crash of a node into a permanent failure.
func (e *unreachableError) Unwrap() []error {
	if e.needsForwarding {
		return []error{e.direct, e.forwarded}
	}
	return []error{e.direct}
}

// isOnlyUnverified reports whether the node's API did not respond, and the cluster refuses to forward.
func (e *unreachableError) isOnlyUnverified() bool {
	return !e.verified && !errors.Is(e.direct, errWrongNode) && isPermanent(e.forwarded)
}

// dialVerified dials the HTTP address of a node directly, after it has checked the address.
func (c *Client) dialVerified(ctx context.Context, network, addr string) (net.Conn, error) {
	routes := c.Routes()
	if nodes := routes.nodesAt(addr); len(nodes) > 0 && c.verifiesAddresses(routes) {
		ctx, cancel := c.dialScope(ctx)
		defer cancel()
		if _, err := c.verify(ctx, routes, nodes[0]); err != nil {
			return nil, err
		}
	}
	return c.dialTCP(ctx, network, addr)
}

// dialTunneled opens a tunnel to a node that advertises the HTTP address.
func (c *Client) dialTunneled(ctx context.Context, _, addr string) (net.Conn, error) {
	routes := c.Routes()
	nodes := routes.nodesAt(addr)
	if len(nodes) == 0 {
		return nil, errors.New("no node has that address any longer")
	}
	return c.tunnelDialer(routes, nodes[0])(ctx)
}

// headStartFor returns the head start of the next direct connection to a node.
func (c *Client) headStartFor(node *Node) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now() < c.forwarded[node.ID] {
		return 0
	}
	return directHeadStart
}

// recordPath records whether a connection to a node was forwarded. Only a direct connection that was too slow costs
// the next ones their head start. A restarting node refuses immediately, and is reachable again soon.
func (c *Client) recordPath(node *Node, forwarded, wasTooSlow bool) {
	c.mu.Lock()
	_, wasForwarded := c.forwarded[node.ID]
	switch {
	case !forwarded:
		delete(c.forwarded, node.ID)
	case wasTooSlow:
		c.forwarded[node.ID] = c.now() + headStartInterval
	case !wasForwarded:
		c.forwarded[node.ID] = 0
	}
	c.mu.Unlock()
	if forwarded && !wasForwarded {
		c.opts.logger.Info("connecting to a node through a seed", "node", node.ID, "advertised", node.HTTP)
	}
}

// tunnelDialer returns a function that opens a tunnel to a node's HTTP API. It starts with the seed that worked
// last, and tries the next one if a seed fails or is slow.
func (c *Client) tunnelDialer(routes *Routes, node *Node) dialFunc {
	return func(ctx context.Context) (net.Conn, error) {
		if !c.beginRequest() {
			return nil, ErrClosed
		}
		defer c.tasks.Done()
		ctx, cancel := c.dialScope(ctx)
		defer cancel()
		first := int(c.firstSeed.Load())
		attempts := make([]dialFunc, max(len(c.seeds), minTunnelAttempts))
		for i := range attempts {
			seed := c.seeds[(first+i)%len(c.seeds)]
			attempts[i] = func(ctx context.Context) (net.Conn, error) { return c.openTunnel(ctx, seed, routes, node) }
		}
		conn, winner, errs := hedge(ctx, hedgeDelay, attempts...)
		if conn == nil {
			c.firstSeed.Store(int64((first + 1) % len(c.seeds)))
			return nil, errs[max(slices.IndexFunc(errs, isPermanent), 0)]
		}
		c.firstSeed.Store(int64((first + winner) % len(c.seeds)))
		return conn, nil
	}
}

// openTunnel asks the node at a seed address for a tunnel.
func (c *Client) openTunnel(ctx context.Context, seed string, routes *Routes, node *Node) (conn net.Conn, err error) {
	endpoint := c.url(seed, streams.TunnelPath+"?node="+url.QueryEscape(node.ID))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint, nil)
	switch {
	case err != nil:
	case c.opts.token != "" && !c.opts.insecureToken && !clientauth.IsConfidential(c.plain.Client, req):
		// The client sends its token through any tunnel, so the connection to the seed must protect it.
		err = deniedError(errPlaintextToken)
	default:
		conn, err = c.upgrade(ctx, c.plain, endpoint, streams.TunnelUpgrade, routes.ClusterID)
	}
	if err != nil {
		return nil, fmt.Errorf("through %s: %w", seed, err)
	}
	return conn, nil
}

// upgradeInTunnel opens a tunnel to a node, and upgrades that connection to another protocol.
func (c *Client) upgradeInTunnel(
	ctx context.Context, routes *Routes, node *Node, path, protocol string,
) (net.Conn, error) {
	// Nodes in different containers may advertise the same address, so the shared pool could select another node.
	dial := c.tunnelDialer(routes, node)
	api := c.newAPIClient(func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }, true)
	defer api.CloseIdleConnections()
	conn, err := c.upgrade(ctx, api, c.url(node.HTTP, path), protocol, routes.ClusterID)
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		return nil, urlErr.Err
	}
	return conn, err
}

// hedge returns the first connection that one of the attempts opens, and the index of that attempt. It starts
// them in order, each when the previous one has failed or has taken longer than delay. After a permanent error it
// starts no further attempt. If all fail, the index is -1. errs has the error of each attempt that failed.
func hedge(ctx context.Context, delay time.Duration, attempts ...dialFunc) (_ net.Conn, winner int, errs []error) {
	ctx, cancelAll := context.WithCancel(ctx)
	defer cancelAll()
	starting, stopStarting := context.WithCancel(ctx)
	defer stopStarting()
	conns := make([]net.Conn, len(attempts))
	errs = make([]error, len(attempts))
	var running sync.WaitGroup
	for i, attempt := range attempts {
		headStart, startNext := context.WithTimeout(starting, delay)
		running.Go(func() {
			defer startNext()
			conns[i], errs[i] = attempt(ctx)
			if errs[i] == nil {
				cancelAll()
			} else if isPermanent(errs[i]) {
				stopStarting()
			}
		})
		<-headStart.Done()
		if starting.Err() != nil {
			break
		}
	}
	running.Wait()
	winner = slices.IndexFunc(conns, func(conn net.Conn) bool { return conn != nil })
	if winner < 0 {
		return nil, winner, errs
	}
	for _, conn := range conns[winner+1:] {
		if conn != nil {
			_ = conn.Close()
		}
	}
	return conns[winner], winner, errs
}
