// Package clustertest runs a cluster inside a test process.
//
// [NewCluster] starts real nodes on an in-memory network, and calls a setup function for each node before it
// starts. The function declares tables or registers hooks, and returns whatever the test wants to keep:
//
//	func TestCart(t *testing.T) {
//		cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *replica.Table[Cart] {
//			return replica.New[Cart](node, "carts", replica.Options{TTL: time.Hour})
//		})
//		carts := cluster.App(0)
//		...
//		cluster.Kill(1)                // the other nodes take over
//		cluster.Restart(1)             // calls the setup function again
//		cluster.AdvanceTime(time.Hour) // the carts expire
//	}
//
// The package declares no tables itself, so it also serves programs that use only the hooks of package
// clusterkit. Nodes are numbered from 0, and node i has the ID "node-i". [Cluster.Client] returns a client for
// replica.Dial. [Cluster.Start] adds nodes, and [Cluster.Stop] stops them gracefully.
// Clusters share nothing, so tests may run in parallel. A cluster stops when its test ends.
//
// On Linux the nodes keep their data in /dev/shm if it has 2 GiB free, unless GOTMPDIR names another place.
// Otherwise they use t.TempDir.
//
// # Time
//
// Failure detection uses the production timeouts. In an ordinary test, a failover after Kill takes
// milliseconds, and a failover after Partition takes about one lease. A cluster also works inside
// testing/synctest, where all waiting is free and time.Sleep expires keys. Create it inside the bubble.
//
// # Network
//
// The nodes have addresses that exist only in memory. An application that has its own server or dials other
// nodes must use [Cluster.Network] or the streams of package clusterkit. Its traffic is then subject to Kill,
// Partition, Cut and Delay too.
package clustertest
