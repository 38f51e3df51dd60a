// Package clusterkit turns the processes of a Go service into a cluster that
// shards state across its nodes.
//
// Every node embeds a [ClusterKit]. Keys hash to partitions. Each partition has
// one primary and several replicas. Gossip and leases detect joins and failures,
// the Raft leader commits new partition assignments, and every node applies them.
//
// # Starting a node
//
// Create a node with [NewClusterKit], register hooks and tables, and start it.
// The first node bootstraps the cluster. The others set Options.JoinAddr.
//
//	ck, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: ":8080"})
//	if err != nil {
//		return err
//	}
//	if err := ck.Start(); err != nil {
//		return err
//	}
//	defer ck.Stop()
//	if err := ck.WaitReady(ctx); err != nil {
//		return err
//	}
//
// # Storing data
//
// Package [github.com/skshohagmiah/clusterkit/replica] provides replicated tables
// of Go values, with scans, watches and transactions. It routes requests,
// replicates writes and moves data for you.
//
// To use your own storage, find the partition of a key with
// [ClusterKit.GetPartition] and its nodes with [ClusterKit.GetPrimary] and
// [ClusterKit.GetReplicas]. Copy data in an [ClusterKit.OnPartitionChange] or
// [ClusterKit.OnTransition] hook when a partition moves. Wrap requests in
// [ClusterKit.Write] and [ClusterKit.Read], which check ownership and make a
// planned move wait for writes in flight. On any node except the primary they
// return a [NotPrimaryError] that names the primary.
//
// # Running code on the owner
//
// [ClusterKit.Route] serves HTTP requests on the primary of their key.
// [ClusterKit.RunOnPrimary] and [ClusterKit.Singleton] run background jobs there.
// Package [github.com/skshohagmiah/clusterkit/cache] caches values on their owner,
// and package [github.com/skshohagmiah/clusterkit/replica/lock] provides locks.
//
// # Operating a cluster
//
// [ClusterKit.Admin] drains nodes, moves partitions and changes settings. The
// same operations are available from the clusterkit command and from the HTTP API
// at Options.HTTPAddr, which also serves a dashboard at /ui and Prometheus metrics
// at /metrics. Programs outside the cluster route requests with package
// [github.com/skshohagmiah/clusterkit/client].
package clusterkit
