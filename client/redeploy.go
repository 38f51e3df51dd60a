package client

import (
	"errors"
	"fmt"
)

// ErrClusterChanged means that the seeds lead to another cluster than the one that the client has used, and that
// no node of that one responds. The error is a [*ClusterChangedError].
var ErrClusterChanged = errors.New("client: the cluster was replaced by another cluster")

// ClusterChangedError reports a cluster that was redeployed with a new ID. It matches [ErrClusterChanged].
type ClusterChangedError struct {
	// OldID is the ID of the cluster that the client has used, and NewID is that of its replacement.
	OldID, NewID string
}

// Error implements error.
func (e *ClusterChangedError) Error() string {
	return fmt.Sprintf("%v: its ID changed from %s to %s: to use the new cluster, create a new client",
		ErrClusterChanged, e.OldID, e.NewID)
}

// Unwrap returns ErrClusterChanged.
func (e *ClusterChangedError) Unwrap() error { return ErrClusterChanged }

// Err returns a [*ClusterChangedError] while the client's cluster is replaced by another one.
// Otherwise it returns nil. The error ends if a node of the old cluster responds again. Err does not block.
func (c *Client) Err() error {
	if err := c.clusterChanged.Load(); err != nil {
		return err
	}
	return nil
}

// otherClusterError is the error of a fetch that returned the topology of another cluster.
type otherClusterError struct {
	got, want string
}

func (e *otherClusterError) Error() string {
	return fmt.Sprintf("the node belongs to another cluster (%s, want %s)", e.got, e.want)
}

// replacedError means that a seed belongs to another cluster, and that no node of the client's cluster responded.
type replacedError struct{ *otherClusterError }

// reportReplacement makes Err report that another cluster has replaced the client's, and returns that error.
func (c *Client) reportReplacement(replaced replacedError) error {
	changed := &ClusterChangedError{OldID: replaced.want, NewID: replaced.got}
	if previous := c.clusterChanged.Swap(changed); previous == nil {
		c.opts.logger.Error("the cluster was replaced", "old_id", changed.OldID, "new_id", changed.NewID)
	}
	return changed
}
