package route

import (
	"context"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// dialTimeout limits one attempt to connect. It is below ownerTimeout, so that a request can try again.
	dialTimeout = 2 * time.Second
)

// peerKey identifies a node from one registration until its next failure.
type peerKey struct {
	nodeID       string
	registration uint64
}

// peer holds the connections to one node. A node that hangs or loses its network closes none of them, and a request
// has no timeout of its own. So the peer closes them, and cancels its dials, when the cluster commits the failure.
type peer struct {
	transports *transports
}

// peerFor returns the peer of an active node.
func (r *Router) peerFor(node *topology.Node) *peer {
	key := peerKey{nodeID: node.ID, registration: node.StateIndex}
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.peers[key]; p != nil {
		return p
	}
	ctx, closeConns := context.WithCancel(r.lifetime)
	p := &peer{transports: newTransports(r.config.MaxConns, func(context.Context) (net.Conn, error) {
		return r.dial(ctx, node.ID)
	})}
	r.peers[key] = p
	r.config.Go(func() {
		defer closeConns()
		r.awaitLoss(key)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.peers, key)
	})
	return p
}

// dial returns a connection that closes when ctx is canceled.
func (r *Router) dial(ctx context.Context, nodeID string) (net.Conn, error) {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := r.config.Dial(dialCtx, nodeID)
	if err != nil {
		return nil, err
	}
	return &peerConn{Conn: conn, unregister: context.AfterFunc(ctx, func() { _ = conn.Close() })}, nil
}

// peerConn is a connection that its peer can close.
type peerConn struct {
	net.Conn
	unregister func() bool
}

// Close implements net.Conn.
func (c *peerConn) Close() error {
	c.unregister()
	return c.Conn.Close()
}

// awaitLoss waits until no more responses can be expected from a peer. It also returns if this node stops, or has no
// lease for ownerTimeout, because it then cannot learn of the peer's failure.
func (r *Router) awaitLoss(key peerKey) {
	manager := r.config.Ownership
	changed, unsubscribe := manager.Subscribe()
	defer unsubscribe()
	var isolated <-chan time.Time // nil while this node has a lease
	for {
		node := manager.Topology().Node(key.nodeID)
		switch {
		case node == nil || node.Reason == topology.DownStopped:
			// A node that stops or leaves first leaves gossip, and then finishes its requests.
			wakeup.Sleep(r.lifetime, 2*DrainTimeout)
			return
		case node.StateIndex != key.registration:
			return
		case manager.HasRequiredLease():
			isolated = nil
		case isolated == nil:
			isolated = time.After(ownerTimeout)
		}
		select {
		case <-changed:
		case <-isolated:
			return
		case <-r.lifetime.Done():
			return
		}
	}
}
