package clusterkit

import (
	"context"
	"iter"
)

// Snapshot returns the latest topology that this node has applied. The result is never nil, but it
// is empty until the node has a topology. It is immutable and shared: do not modify it.
// Snapshot takes no lock.
func (c *ClusterKit) Snapshot() *Topology {
	return c.node.Topology()
}

// Watch yields the changes of the topology after the version from. Pass the Version of a Snapshot
// or of the last update that you received. The sequence ends when ctx is done or the node stops.
// Nothing is queued for a slow consumer, which receives fewer and larger updates instead.
//
// The only error is ErrCompacted, and it ends the sequence. It means that the node does not have
// the version, because it is too old or belongs to another cluster. A node retains about 1,000
// versions of a small cluster. Take a new Snapshot and watch from its Version.
func (c *ClusterKit) Watch(ctx context.Context, from uint64) iter.Seq2[TopologyUpdate, error] {
	return c.node.Watch(ctx, from)
}

// WaitVersion blocks until this node has applied the given topology version or a later one.
// The error is ctx.Err(), or ErrStopped if the node stops first.
func (c *ClusterKit) WaitVersion(ctx context.Context, version uint64) error {
	return c.node.WaitVersion(ctx, version)
}
