// Package node runs one ClusterKit node. It connects the components (gossip, Raft, leases, hooks,
// the rebalancer and the HTTP API) and owns their goroutines. Package clusterkit is its public API.
//
// A [Node] exists from New until Stop, and its state is defined in lifecycle.go. Start uses a joiner
// (join.go) to find or bootstrap a cluster. The node then creates a member (member.go), which holds
// everything that needs a cluster ID.
//
// The loops in this package collect observations and execute actions. The decisions are made in
// three packages under internal/control:
//
//   - membership decides when to register, leave, shut down and campaign.
//   - admission decides which proposed commands the leader commits.
//   - ownership serves lookups, and fences reads and writes.
package node
