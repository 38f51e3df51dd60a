// Package replication keeps the replicas of all partitions on one node equal to those on the other nodes. It is one
// half of package engine, and knows nothing of requests or tables. It is pure, and not safe for concurrent use.
//
// Suppose node-1 is the primary of a partition with followers on node-2 and node-3, and its log ends at entry 899:
//
//  1. The [Listener] calls [Primary.Propose]. Entry 900 is now in memory.
//  2. The driver takes it twice: for the log on disk ([Node.NextLogBatch]), and for a packet to each follower
//     ([Node.AppendMessages]). The followers write their logs, and acknowledge.
//  3. When all three disks have entry 900, package replog commits it. Commits wait for every in-sync replica, so any of
//     them can take over.
//  4. The driver applies it to storage ([Node.NextStorageBatch]), and the listener hears EntriesApplied. The followers
//     learn of the commit from a later message, and apply it with their next batch.
//
// Tables thus replicate as Kafka does. No write is lost while one in-sync replica survives, and the primary reads under
// its lease, without asking another node. The cost is that one slow follower delays every write, where a majority vote
// would ignore it. Package lag therefore removes it from the in-sync set, which takes one Raft commit.
//
// The topology says who the primary is and which replicas are in-sync. [Node.SetTopology] creates, splits and deletes
// the local replicas to match it. Every input ends in [Partition.ScheduleWork], which derives the next steps from the
// state. A repeated or needless call therefore does no harm.
//
// # When something goes wrong
//
// Each subpackage handles one situation, owns its state, and is tested without a node. components.go connects them.
//
//	lag       node-3 is slow, and commits should stop waiting for it
//	catchup   node-3 was away, and lacks entries that are no longer in memory
//	repair    node-3 cannot read some of its keys
//	compare   node-3 has wrong keys, and does not know it
//	rounds    the nodes lack CPU time, and should commit in larger batches
//
// # Overviews in this package
//
//	a primary's epoch   primary.go    log rotation   wal.go
//	backpressure        usage.go      snapshots      snapshot.go
//	splits              topology.go   checkpoints    checkpoint.go
//	archivers           readers.go    idle replicas  sleep.go
package replication
