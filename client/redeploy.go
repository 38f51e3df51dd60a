package client

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// ErrClusterChanged means that the seeds lead to another cluster than the one that the client has used, and that
// no node of that one responds. The error is a [*ClusterChangedError].
var ErrClusterChanged = errors.New("client: the cluster was replaced by another cluster")

// ClusterChangedError reports a cluster that was redeployed with a new ID. It matches [ErrClusterChanged].
type ClusterChangedError struct {
	// OldID is the ID of the cluster that the client or the call has used, and NewID is that of its replacement.
	OldID, NewID string
}

// Error implements error.
func (e *ClusterChangedError) Error() string {
	return fmt.Sprintf("%v: its ID changed from %s to %s: to use the new cluster, start again with a new client, "+
		"or with one that has WithFollowNewCluster", ErrClusterChanged, e.OldID, e.NewID)
}

// Unwrap returns ErrClusterChanged.
func (e *ClusterChangedError) Unwrap() error { return ErrClusterChanged }

// WithFollowNewCluster makes the client switch to a redeployed cluster. By default its calls fail with
// [ErrClusterChanged] instead. The new cluster shares nothing with the old one: its data, versions, epochs and
// revisions start again.
//
// The client calls notify, unless it is nil, just before the switch. Use it to drop what you have derived from the
// old cluster. It runs on a goroutine of the client, and must not call Close or wait for a request.
//
// A call never spans both clusters: one that has used the old cluster fails with ErrClusterChanged. The client never
// returns to a cluster that it has left, so it cannot alternate between two clusters behind one address.
func WithFollowNewCluster(notify func(oldID, newID string)) Option {
	return func(o *options) {
		o.followNewCluster = true
		o.onNewCluster = notify
	}
}

// FollowsNewCluster reports whether the client has the option WithFollowNewCluster.
func (c *Client) FollowsNewCluster() bool { return c.opts.followNewCluster }

// Err returns a [*ClusterChangedError] while the client's cluster is replaced by one that the client does not follow.
// Otherwise it returns nil. The error ends if a node of the old cluster responds again. Err does not block.
func (c *Client) Err() error {
	if err := c.clusterChanged.Load(); err != nil {
		return err
	}
	return nil
}

// otherClusterError is the error of a fetch that returned the topology of another cluster.
type otherClusterError struct {
	routes *Routes
	want   string
}

func (e *otherClusterError) Error() string {
	return fmt.Sprintf("the node belongs to another cluster (%s, want %s)", e.routes.ClusterID, e.want)
}

// replacedError means that a seed belongs to another cluster, and that no node of the client's cluster responded.
type replacedError struct{ *otherClusterError }

// handleReplacement follows or reports the cluster that has replaced the client's cluster. Only pollLoop calls it.
// It returns the error to report, or nil if the client now has the new routes.
func (c *Client) handleReplacement(routes *Routes) error {
	changed := &ClusterChangedError{OldID: c.Routes().ClusterID, NewID: routes.ClusterID}
	if !c.opts.followNewCluster || c.formerClusters[changed.NewID] {
		if previous := c.clusterChanged.Swap(changed); previous == nil {
			c.opts.logger.Error("the cluster was replaced", "old_id", changed.OldID, "new_id", changed.NewID)
		}
		return changed
	}
	c.opts.logger.Warn("following a new cluster", "old_id", changed.OldID, "new_id", changed.NewID)
	if c.opts.onNewCluster != nil {
		if err := guard.Run(func() { c.opts.onNewCluster(changed.OldID, changed.NewID) }); err != nil {
			c.opts.logger.Error("the function of WithFollowNewCluster panicked", "error", guard.WithStack(err))
		}
	}
	c.formerClusters[changed.OldID] = true
	c.closeIdleConnections()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.clusterChanged.Store(nil)
	c.routes.Store(routes)
	clear(c.breakers)
	for _, w := range c.watches {
		if w.cancel != nil {
			w.cancel()
		}
	}
	c.notifyWaiters()
	return nil
}
