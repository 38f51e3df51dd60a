// Package node runs one ClusterKit node. It connects the components (gossip, Raft, leases, hooks,
// the rebalancer and the HTTP API) and owns their goroutines. Package clusterkit is its public API.
//
// Suppose that node-2 joins a running cluster. It opens its DataDir and its HTTP port, and gets the cluster ID from
// JoinAddr. With that ID it starts gossip and Raft, and asks the leader to register it. From then on it publishes each
// topology that Raft applies. One of them makes it a learner of partition-3, so its hook copies that partition. A later
// one makes it the primary, and IsPrimary is true while it has a lease. On SIGTERM it hands that role to another node,
// releases its lease, and stops.
//
// These files follow the life of a [Node], whose states package lifecycle defines:
//
//  1. node.go creates the parts that need no I/O: ownership, the hook dispatchers and the HTTP handler.
//  2. start.go opens DataDir and the HTTP port (package listen), and finds the cluster (package join).
//  3. wiring.go creates and runs the member, which holds everything that needs a cluster ID.
//  4. stop.go hands the node's roles over, and terminates it.
//
// run.go goes through all of that for ClusterKit.Run. [Stores] opens and closes the caches and the tables.
//
// Every long-running goroutine is a task (Node.startTask), and closes its own resources. An error from any task
// terminates the node: it releases its lease, cancels all tasks, waits for them, and finally unlocks DataDir.
//
// Between the start and the stop, the components call each other through the connections that wiring.go has made:
//
//   - A failover goes from gossip and raftstore/lease to raftstore/leadership, rebalance, raftstore, hooks/publish,
//     hooks/ownership and hooks. Package hooks/report sends the acknowledgements back.
//   - An operator's command goes from http to raftstore/operator, raftstore/propose and raftstore.
//   - Package join keeps the node's record in the topology, and removes it when the node leaves.
package node
