// Package catchup brings a follower that has fallen behind to the end of the log, without a snapshot if it can. It
// has the catch-up log, sends its pieces, and measures the progress of each copy. It is pure, and not safe for
// concurrent use. Disk work is a [Task] that the driver runs.
//
// Suppose node-3 restarts, and is away for 10 s. Its partitions hold 40 GB and take 20 MB of writes per second, and a
// node keeps 32 MB of entries in memory. Node-3 returns 200 MB behind, which the memory no longer has. A snapshot would
// copy all 40 GB. The catch-up log lets the primary send only the 200 MB:
//
//  1. When the node trims its logs in memory, [Tail.Keep] takes the entries that an assigned replica may lack. A
//     healthy cluster thus writes nothing. Followers keep them too, because they may become the primary.
//  2. The entries of one trim form one file. A file consists of pieces, each with its own checksum.
//  3. Node-3 returns. Its [Link] reads the pieces that it needs, and the primary sends them as ordinary Appends.
//  4. Each tick releases the pieces that no replica needs. A file is deleted with its last piece.
//
// If the partitions held only 10 MB, a snapshot would be cheaper than the backlog. [Copy.MeasureSize] finds that out.
//
// An archiver uses the same log. It counts as an absent replica for a while after each of its requests, and reads an
// [Excerpt] in the place of step 3.
//
// # Progress
//
// Once per second, the [Tracker] measures how many bytes each copy has received, and how many its partition has
// written. If node-3 receives 60 MB per second, it gains 40 MB per second, and has 5 s left. If it receives only 15,
// it is falling behind after 8 s, and the cluster tells the operator. The copies to one node share a link and wait for
// each other, so both figures use the sums for the node.
//
// # Limits
//
// The catch-up log is only a cache of committed entries. It drops pieces if a write or a read fails, if the disk is too
// slow, and if it exceeds its budget. A follower that needs those gets a snapshot. For the same reason, the files are
// not synced, and a new process starts without them. A volatile node keeps the pieces in memory.
//
// Invariant: the pieces of a partition have no gaps, and end at the base of its log in memory.
package catchup
