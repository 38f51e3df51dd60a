package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rpc"
)

// The routes of a client with client.WithFollowNewCluster can change to another cluster at any time. Revisions,
// log positions and call IDs mean nothing there. Each call of such a client is therefore pinned to one cluster
// through its context, and sendToShard refuses to continue it in another. Watches compare cluster IDs themselves,
// because they continue after an EventResync.

// pinKey is the context key of the ID of the cluster that a call is pinned to.
type pinKey struct{}

// pinnedCluster returns the ID of the cluster that a call is pinned to, or "".
func pinnedCluster(ctx context.Context) string {
	id, _ := ctx.Value(pinKey{}).(string)
	return id
}

// withPin pins a call to a cluster, unless the ID is empty.
func withPin(ctx context.Context, clusterID string) context.Context {
	if clusterID == "" {
		return ctx
	}
	return context.WithValue(ctx, pinKey{}, clusterID)
}

// followsNewCluster reports whether the routes can change to another cluster.
func (r *router) followsNewCluster() bool { return r.client != nil && r.client.FollowsNewCluster() }

// replacement returns client.ErrClusterChanged if the cluster was replaced by one that the router does not follow.
func (r *router) replacement() error {
	if r.client == nil {
		return nil
	}
	return r.client.Err()
}

// checkPin returns client.ErrClusterChanged if the call is pinned to another cluster than that of the routes.
func (r *router) checkPin(ctx context.Context, routes routes) error {
	if !r.followsNewCluster() {
		return nil
	}
	if pinned := pinnedCluster(ctx); pinned != "" && pinned != routes.clusterID() {
		return &client.ClusterChangedError{OldID: pinned, NewID: routes.clusterID()}
	}
	return nil
}

// pin pins a new call to the current cluster. It first waits until that cluster accepts a connection, so that a call
// that starts during or after a redeployment runs in the new cluster. The timeout applies if ctx has no deadline.
func (r *router) pin(ctx context.Context, timeout time.Duration) (context.Context, error) {
	if !r.followsNewCluster() || pinnedCluster(ctx) != "" {
		return ctx, nil
	}
	if routes := r.cluster.routes(); routes != nil && r.isConnected(routes) {
		return withPin(ctx, routes.clusterID()), nil
	}
	waitCtx := ctx
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		waitCtx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	clusterID, err := r.awaitConnection(waitCtx)
	return withPin(ctx, clusterID), err
}

// isConnected reports whether the router has an open connection to the cluster of the routes.
func (r *router) isConnected(routes routes) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.connections {
		if c.clusterID == routes.clusterID() && c.client.Load() != nil {
			return true
		}
	}
	return false
}

// awaitConnection dials the primaries in turn until one accepts, and returns the ID of its cluster.
func (r *router) awaitConnection(ctx context.Context) (string, error) {
	x := exchange{router: r, request: &protocol.Request{}}
	for ctx.Err() == nil && r.ctx.Err() == nil {
		routes, err := r.routes(ctx)
		if err != nil {
			return "", err
		}
		x.target = shard{partition: x.failures % routes.partitionCount(), count: routes.partitionCount()}
		node, next := x.choosePrimary(routes)
		if node != "" {
			_, err := r.connect(ctx, routes, node)
			if err == nil {
				return routes.clusterID(), nil
			}
			next = x.handleFailure(ctx, routes, node, fmt.Errorf("%w: %w", rpc.ErrNotSent, err))
		}
		if next == stepGiveUp {
			return "", x.giveUp(nil)
		}
		x.failures++
		r.pause(ctx, routes, wakeup.Backoff(x.failures, minRetryDelay, maxRetryDelay))
	}
	if ctx.Err() != nil {
		return "", x.giveUp(causeOf(ctx))
	}
	return "", x.giveUp(r.closedErr)
}

// pin is router.pin with the table's timeout.
func (t *Table[V]) pin(ctx context.Context) (context.Context, error) {
	if t.err != nil {
		return ctx, t.err
	}
	return t.router.pin(ctx, t.options.Timeout)
}

// isVerified reports whether the table is known to match its declaration in the current cluster.
func (t *Table[V]) isVerified() bool {
	if !t.verified.Load() {
		return false
	}
	return !t.router.followsNewCluster() || t.verifiedIn.Load() == t.router.cluster.routes().clusterID()
}
