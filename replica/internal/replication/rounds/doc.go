// Package rounds implements group commit across the partitions and nodes of a cluster. It takes the load as its input,
// and says when a primary may send its new entries and when the node may write its log. It is pure, and not safe for
// concurrent use.
//
// Most of the cost of a write is per batch: a sync on each replica, and a packet in each direction. Suppose 60 callers
// write to three nodes. If each primary sends each entry immediately, the batches have a few entries, and every batch
// starts its own syncs on the other two nodes. A busy node therefore holds the new entries of all its partitions, and
// releases them in rounds:
//
//  1. A round waits until the replicas of one held partition have stored the previous round, as in Nagle's algorithm.
//     A partition thus never waits for the acknowledgement of a node that is not its follower.
//  2. The callers of the previous round are likely to write again, so the round waits for most of them. A node with 20
//     writes in a usual round waits for 14. But once the entries of all other primaries have arrived, they wait for
//     this node alone. It then starts when half of the callers that it has just answered have written again.
//  3. A log write waits for the next round of each primary that sends entries regularly. The nodes synchronize,
//     and one sync on each of them serves all 60 writes.
//
// # When a node is busy
//
// Rounds save CPU time, but the steps of different writes no longer overlap. They pay off only if the CPU is scarce,
// if other writes arrive during the wait, and if a round trip is short. Otherwise the node delays nothing. In step 3
// the slowest node delays the others, so that step applies only if every node has every partition.
//
// # Invariants
//
//   - Group commit changes only when an entry is sent and written. A held entry is in the log in memory, like one that
//     waits for a slow disk and a slow link.
//   - An entry is held for at most 5 ms, and a log write is delayed for at most 2 ms.
//   - Urgent entries are never held; see [Primary.Update].
package rounds
