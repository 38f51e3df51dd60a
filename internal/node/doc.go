// Package node runs one ClusterKit node. It connects the components (gossip, Raft, leases, hooks,
// the rebalancer and the HTTP API) and owns their goroutines. Package clusterkit is its public API.
//
// Suppose that node-2 joins a running cluster. It opens its DataDir and its HTTP port, and gets the cluster ID from
// JoinAddr. With that ID it starts gossip and Raft, and asks the leader to register it. From then on it publishes each
// topology that Raft applies. One of them makes it a learner of partition-3, so its hook copies that partition. A later
// one makes it the primary, and IsPrimary is true while it has a lease. On SIGTERM it hands that role to another node,
// releases its lease, and stops.
//
// These files follow the life of a [Node], whose states lifecycle.go defines:
//
//  1. node.go creates the parts that need no I/O: ownership, the hook dispatchers and the HTTP handler.
//  2. start.go opens DataDir and the HTTP port (package listen), and finds the cluster (package join).
//  3. wiring.go creates and runs the member, which holds everything that needs a cluster ID.
//  4. register.go adds the node to the topology, and publish.go passes each topology on to the application.
//  5. stop.go hands the node's roles over, and terminates it.
//
// run.go goes through all of that for ClusterKit.Run.
// jobs.go and app_servers.go run the application's jobs and servers.
//
// A Node delegates the calls of the application to its components: [Operator] executes operations,
// [Stores] opens the data, [Connections] carries streams, and [Readiness] answers probes.
//
// Every long-running goroutine is a task (Node.startTask), and closes its own resources. An error from any task
// terminates the node: it releases its lease, cancels all tasks, waits for them, and finally unlocks DataDir.
//
// The loops in this package collect observations and execute actions. The decisions are made in
// three packages:
//
//   - membership decides when to register, leave, shut down and campaign.
//   - admission decides which proposed commands the leader commits.
//   - ownership serves lookups, and fences reads and writes.
package node
