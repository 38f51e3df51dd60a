package route

import (
	"context"
	"maps"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// dialTimeout limits one attempt to connect. It is below hold.OwnerTimeout, so that a request can try again.
const dialTimeout = 2 * time.Second

// peerFor returns the transports for an active node. Config.Dial closes their connections when the node is gone.
func (r *Router) peerFor(node *topology.Node) *transports {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.peers[node.ID]; p != nil {
		return p
	}
	t := r.config.Ownership.Topology()
	maps.DeleteFunc(r.peers, func(nodeID string, _ *transports) bool { return !t.Active(nodeID) })
	p := newTransports(r.config.MaxConns, func(context.Context) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(r.lifetime, dialTimeout)
		defer cancel()
		return r.config.Dial(ctx, node.ID)
	})
	r.peers[node.ID] = p
	return p
}
