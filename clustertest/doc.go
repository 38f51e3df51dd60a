// Package clustertest runs a cluster inside a test process.
//
// [NewCluster] starts real nodes on an in-memory network, and calls a setup function for each node before it
// starts. The function registers hooks or routes, or declares tables, and returns whatever the test wants to keep:
//
//	func TestStore(t *testing.T) {
//		cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *Store {
//			store := OpenStore(filepath.Join(clustertest.DataDir(node), "store"))
//			node.OnTransition(store.Transition)
//			return store
//		})
//		store := cluster.App(0)
//		...
//		cluster.Kill(1)       // the other nodes take over
//		cluster.Restart(1)    // calls the setup function again, with the same DataDir
//		cluster.WaitHealthy() // the hooks of node 1 have copied its partitions
//	}
//
// Nodes are numbered from 0, and node i has the ID "node-i". [Cluster.Start] adds nodes, and [Cluster.Stop] stops
// them gracefully.
// Clusters share nothing, so tests may run in parallel. A cluster stops when its test ends.
//
// On Linux the nodes keep their data in /dev/shm if it has 2 GiB free, unless GOTMPDIR names another place.
// Otherwise they use t.TempDir.
//
// # Your own store
//
// [CheckStore] runs clients through joins, kills and network faults, and fails the test if a write is lost.
//
// # Tables and state machines
//
// Declare them in the setup function, as your program does. [Cluster.AdvanceTime] expires their keys, and
// [Cluster.Client] returns a client for replica.Dial. This package does not import package replica, so the test of
// a program without tables does not link their storage engine.
//
// # Time
//
// Failure detection uses the production timeouts. In an ordinary test, a failover after Kill takes
// milliseconds, and a failover after Partition takes about one lease. A cluster also works inside
// testing/synctest, where all waiting is free and time.Sleep expires keys. Create it inside the bubble.
//
// A mutex that is held during a call to the cluster stops virtual time, and the test hangs. Suppose that a handler
// locks a mutex and writes to a table, and a second request waits for that mutex. The write needs time to pass, but
// synctest does not advance the clock while a goroutine waits for a mutex. Release the mutex before the call, lock with
// a channel of capacity 1, or test in real time. A read from a real socket stops the clock too.
//
// # Network
//
// The nodes have addresses that exist only in memory. [Serve] serves a node's handler there, and a test reaches it with
// [Cluster.HTTPClient] for HTTP and WebSockets, or with [Cluster.Dial] for gRPC.
//
// An application that dials other nodes must use [HTTPClient], [Network] or the streams of package clusterkit. Its
// traffic is then subject to Kill, Partition, Cut and Delay too.
package clustertest
