// Package clusterkit turns the processes of a Go service into a cluster that
// shards state across its nodes. It tells you where a key belongs, and you
// decide how to store it.
//
// Every process embeds one node, a [ClusterKit]. Keys hash to partitions, 16 by
// default. Each partition has three replicas: a primary and two followers.
// When a node joins or fails, the cluster reassigns partitions, and every node
// learns the result. There is no external coordinator.
//
// # The core: seven methods and a hook
//
//   - [ClusterKit.GetPartition] returns the partition of a key.
//   - [ClusterKit.GetPrimary] returns the node that accepts its writes.
//   - [ClusterKit.GetReplicas] returns the followers, which must receive them too.
//   - [ClusterKit.GetNodes] returns both.
//   - [ClusterKit.IsPrimary] reports whether this node is the primary.
//   - [ClusterKit.IsReplica] reports whether it is a follower.
//   - [ClusterKit.GetMyNodeID] returns this node's ID.
//   - [ClusterKit.OnPartitionChange] is the hook. It says when a node must copy a partition.
//
// The seven methods read local memory, so you can call them for every request.
// Only two options are required:
//
//	ck, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: ":8080"})
//	ck.OnPartitionChange(func(partitionID string, copyFrom, copyTo *clusterkit.Node) {
//		// The node copyTo must now copy this partition.
//	})
//	err = ck.Start()
//
//	partition, err := ck.GetPartition("user:123")
//	primary := ck.GetPrimary(partition)    // accepts the key's writes
//	followers := ck.GetReplicas(partition) // must receive them too
//	nodes := ck.GetNodes(partition)        // both
//	me, isPrimary, isFollower := ck.GetMyNodeID(), ck.IsPrimary(partition), ck.IsReplica(partition)
//
// The node "node-1" bootstraps the cluster. Every other node sets JoinAddr to the
// HTTPAddr of a member. Most programs read these options with [OptionsFromEnv], and
// call [ClusterKit.Run], which starts the node and stops it gracefully. A program
// with a main loop of its own calls [ClusterKit.Start], [ClusterKit.WaitReady] and
// [ClusterKit.Stop] instead.
//
// Everything else is optional, and builds on this core.
//
// # If you want the data stored for you
//
// Package [github.com/skshohagmiah/clusterkit/replica] provides replicated tables
// of Go values, with scans, watches and transactions. It routes requests,
// replicates writes and moves data, so you need neither the lookups nor the hook.
// With its Method and Watch, each key is a durable object, or virtual actor.
// Package [github.com/skshohagmiah/clusterkit/cache] caches the values of a
// database on their owners.
//
// # If you bring a storage engine
//
// Package [github.com/skshohagmiah/clusterkit/store] replicates PostgreSQL, Redis
// or another database through six methods.
// Package [github.com/skshohagmiah/clusterkit/replica/statemachine] shards and
// replicates SQLite, a search index or a map. You write how one partition applies
// a command and saves a snapshot. ClusterKit gives all its replicas the same
// commands in the same order, and moves their files when nodes join or fail.
//
// # If you replicate the data yourself
//
// Give each node a local database as a plain store, and send each change to the
// followers with [ClusterKit.Replicate].
//
// Suppose that IsPrimary returns true, and the partition moves before your code
// has stored the value. The new primary then lacks the write. [ClusterKit.Write]
// and [ClusterKit.Read] close that gap: they succeed only if the node owned the key
// for the whole call, and a planned move waits for Write. [ClusterKit.OnTransition]
// is the hook for a copy that can fail, and for deleting a partition that has left.
// [Write your own replication] has the rules.
//
// # If code must run on one node
//
// Package [github.com/skshohagmiah/clusterkit/workload] serves each HTTP request on
// the primary of its key, so all requests for one key meet in one process. It also
// runs background jobs on one node, or on each partition's primary. Callers that
// must take turns use the locks of package
// [github.com/skshohagmiah/clusterkit/replica/lock].
//
// # If you operate the cluster
//
// [ClusterKit.Admin] drains nodes, moves partitions and changes settings. The
// same operations are available from the clusterkit command and from the HTTP API
// at Options.HTTPAddr, which also serves a dashboard at /ui and Prometheus metrics
// at /metrics. Programs outside the cluster route requests with package
// [github.com/skshohagmiah/clusterkit/client].
//
// [Write your own replication]: https://github.com/skshohagmiah/clusterkit/blob/main/docs/own-protocol.md
package clusterkit
