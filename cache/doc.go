// Package cache is a read-through cache that is sharded over the nodes of a cluster.
//
// The owner of a key is the primary of its partition. The owner holds the only copy of the value, in memory, and
// merges concurrent loads. Other nodes ask the owner over the cluster port. A planned move takes the entries to the
// new owner. They are not replicated, so after a crash it loads them again. If there is no owner or no quorum, the
// caller's node runs the loader and caches nothing. In all cases, Options.MaxLoads limits the loads of each node.
//
// No Get that starts after a successful Invalidate returns a value whose load began before that Invalidate was
// called. This holds through failovers, moves, splits and network partitions. So write to the data source first, and
// then call Invalidate.
//
// docs/cache.md describes failures, deployments and metrics.
package cache
