// Package clusterkit turns the processes of a Go service into a cluster that
// shards state across its nodes. It tells you where a key belongs, and you
// decide how to store it.
//
// Every process embeds one node, a [ClusterKit]. Keys hash to partitions, 16 by
// default. Each partition lives on three nodes: one primary and two replicas.
// When a node joins or fails, the cluster reassigns partitions, and every node
// learns the result. There is no external coordinator.
//
// # The core: seven methods and a hook
//
//   - [ClusterKit.GetPartition] returns the partition of a key.
//   - [ClusterKit.GetPrimary] returns the node that accepts its writes.
//   - [ClusterKit.GetReplicas] returns the other nodes that must receive them.
//   - [ClusterKit.GetNodes] returns both.
//   - [ClusterKit.IsPrimary] reports whether this node is the primary.
//   - [ClusterKit.IsReplica] reports whether it is one of the replicas.
//   - [ClusterKit.GetMyNodeID] returns this node's ID.
//   - [ClusterKit.OnPartitionChange] is the hook. It says when a node must copy a partition.
//
// The seven methods read local memory, so you can call them for every request.
// This program answers where a key belongs, until it gets a signal:
//
//	func main() {
//		options, err := clusterkit.OptionsFromEnv()
//		if err != nil {
//			log.Fatal(err)
//		}
//		options.MinCopyTime = -1 // The hook below starts no goroutine that the node would have to wait for.
//		ck, err := clusterkit.NewClusterKit(options)
//		if err != nil {
//			log.Fatal(err)
//		}
//		ck.OnPartitionChange(func(partitionID string, from, to *clusterkit.Node) {
//			if from != nil && to.ID == ck.GetMyNodeID() {
//				log.Printf("copy %s from %s", partitionID, from.ID) // Copy the data before you return.
//			}
//		})
//		mux := http.NewServeMux()
//		mux.HandleFunc("GET /owner/{key}", func(w http.ResponseWriter, r *http.Request) {
//			partition, err := ck.GetPartition(r.PathValue("key"))
//			if err != nil {
//				http.Error(w, err.Error(), http.StatusServiceUnavailable)
//				return
//			}
//			fmt.Fprintf(w, "%s; this node owns it: %t\n", partition.ID, ck.IsPrimary(partition))
//		})
//		ck.Mount(mux) // The handler shares HTTP_ADDR with the cluster's own API.
//		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
//		defer stop()
//		if err := ck.Run(ctx, nil); err != nil {
//			log.Fatal(err)
//		}
//	}
//
// Each process gets its own NODE_ID, HTTP_ADDR and DATA_DIR; see [OptionsFromEnv].
// The node "node-1" bootstraps the cluster. Every other node sets JOIN_ADDR to the
// HTTP_ADDR of a member. [ClusterKit.Run] starts the node, and stops it
// gracefully. A program that has a main loop of its own calls
// [ClusterKit.Start], [ClusterKit.WaitReady] and [ClusterKit.Stop] instead.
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
// or another database through four methods.
// Package [github.com/skshohagmiah/clusterkit/replica/statemachine] shards and
// replicates SQLite, a search index or a map. You write how one partition applies
// a command and saves a snapshot. ClusterKit gives all its replicas the same
// commands in the same order, and moves their files when nodes join or fail.
//
// # If you replicate the data yourself
//
// Give each node a local database as a plain store, and send each change to the
// replicas with [ClusterKit.Replicate].
//
// Suppose that IsPrimary returns true, and the partition moves before your code
// has stored the value. The new primary then lacks the write. [ClusterKit.Write]
// and [ClusterKit.Read] close that gap: they succeed only if the node owned the key
// for the whole call, and a planned move waits for Write. [ClusterKit.OnTransition]
// is the hook for a copy that can fail, and for deleting a partition that has left.
// [Bring your own storage] has the rules.
//
// # If code must run on one node
//
// [ClusterKit.Route] serves each HTTP request on the primary of its key, so all
// requests for one key meet in one process. [ClusterKit.Singleton] runs a
// background job on one node. Both can overlap with their successors after a
// network cut. [Routes and jobs] says what to do about that, and when to choose
// [ClusterKit.RunOnPrimary], the Reconcile method of a table, or the locks of
// package [github.com/skshohagmiah/clusterkit/replica/lock].
//
// # If you operate the cluster
//
// [ClusterKit.Admin] drains nodes, moves partitions and changes settings. The
// same operations are available from the clusterkit command and from the HTTP API
// at Options.HTTPAddr, which also serves a dashboard at /ui and Prometheus metrics
// at /metrics. Programs outside the cluster route requests with package
// [github.com/skshohagmiah/clusterkit/client].
//
// [Bring your own storage]: https://github.com/skshohagmiah/clusterkit/blob/main/docs/own-storage.md
// [Routes and jobs]: https://github.com/skshohagmiah/clusterkit/blob/main/docs/routes-and-jobs.md
package clusterkit
