// Package compare finds out whether the replicas of a partition have the same data. It is pure, and not safe for
// concurrent use. Package scrub decides when to compare.
//
// Block checksums do not reveal data that was already wrong when storage wrote it. Suppose bad memory has flipped a bit
// of a value on node-3. The replicas hash their data at one log position, as in CockroachDB's consistency checker:
//
//  1. The primary picks the end of its log, say entry 900, and sends that position to the followers. The request
//     precedes entry 901 on each link, so no follower has applied more. A lagging follower keeps the request until it
//     reaches the position.
//  2. Each replica ends a storage batch at entry 900 ([Partition.ApplyLimit]). The driver opens an iterator before it
//     writes the next batch, and hashes the range while writes continue.
//  3. The primary collects the digests. Those of node-1 and node-2 agree, so node-3 is outvoted.
//  4. Node-3 treats the range as damaged, and package repair fetches it from the others.
//
// The request is a message and not an entry, so a comparison stores nothing. It covers one short range, so its
// iterators pin memtables and files only briefly.
//
// # Invariants
//
//   - A verdict needs the digest of every replica, each read at the same position from undamaged data. A new epoch, a
//     change of the replicas, or a lost message ends the comparison without a verdict.
//   - A replica replaces only the range in which it was outvoted. Elsewhere it may be part of the majority.
//   - No replica is outvoted while the topology records a mismatch of the partition. A new replica copies the primary,
//     so a majority that forms after a tie may consist of copies of the wrong data.
package compare
