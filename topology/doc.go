// Package topology describes a cluster to applications: its nodes, its partitions, and the replicas of each partition.
// It also defines the errors that every ClusterKit package returns. ClusterKit.Snapshot returns a [Topology], and
// lookups such as GetPartition and GetPrimary return its parts.
//
// # An example
//
// Take four nodes, 16 partitions and a replication factor of 3. Say that the key "user:123" hashes to partition-5.
// Its primary, node-1, accepts the writes and sends them to the replicas on node-2 and node-3. This is what a program
// sees of partition-5 when an operator drains node-2, and node-1 later crashes:
//
//	version  event                epoch  primary  node-1   node-2   node-3   node-4   move
//	40                            7      node-1   in_sync  in_sync  in_sync
//	42       the drain moves it   7      node-1   in_sync  in_sync  in_sync  learner  prepare
//	47       node-4 has a copy    7      node-1   in_sync  leaving  in_sync  in_sync  settle
//	49       all nodes know that  7      node-1   in_sync           in_sync  in_sync
//	63       node-1 crashes       8      node-3   learner           in_sync  in_sync
//
// The version grows with every change in the cluster. The epoch grows only when the partition gets a new primary, so
// it is a fencing token: from version 63 on, a store can reject whatever node-1 still sends with epoch 7. As in Kafka,
// an in-sync replica has every acknowledged write, and normally only such a replica becomes the primary.
// [ReplicaState] and [MoveStage] describe the other states.
//
// # Sharing
//
// A Topology is immutable, and so is everything that it points to. Any number of goroutines may read it without locks,
// and callers must not modify it. Each change produces a new Topology, which shares its unchanged nodes and partitions
// with the previous one.
//
// # What is not here
//
// The nodes agree on much more than this, such as the evidence of elections and the progress of repairs. That state
// changes from release to release, so it is private. Each node derives a Topology from it once for every version, and
// a lookup returns a pointer into that Topology without allocating. ClusterKit.Health reports the problems in the
// private state that an operator should know about.
package topology
