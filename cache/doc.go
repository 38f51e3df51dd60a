// Package cache is a read-through cache that is sharded over the nodes of a cluster.
//
// Suppose that 100 requests on three nodes ask for user 7 at the same moment. The owner of that key is the primary of
// its partition, say node-2. The other nodes ask it over the cluster port. It runs the loader once, answers all 100
// callers, and keeps the only copy of the value, in memory.
//
// No Get that starts after a successful Invalidate returns a value whose load began before that Invalidate was
// called. This holds through failovers, moves, splits and network partitions. So write to the data source first, and
// then call Invalidate.
//
// A planned move takes the entries to the new owner. They are not replicated, so after a crash it loads them again. If
// there is no owner or no quorum, the caller's node runs the loader and caches nothing. In all cases, Options.MaxLoads
// limits the loads of each node.
//
// Only nodes can use a cache, and one node serves all requests for a key, however popular it is. A value of 8 MiB or
// more does not cross the network, so other nodes load it every time. A split of the partitions empties the cache.
//
// The names of a cache's metrics start with clusterkit_cache_. docs/cache-and-locks.md is a guide.
package cache
