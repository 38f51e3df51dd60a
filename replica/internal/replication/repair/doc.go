// Package repair knows which keys of a node are damaged, and replaces them with those of another replica. It is pure,
// and not safe for concurrent use.
//
// Suppose a bad block makes 4 MB of a 40 GB replica on node-2 unreadable. A snapshot would copy all 40 GB, and needs a
// source that is intact everywhere, which may not exist. Node-2 therefore replaces only the 4 MB:
//
//  1. The driver reports the span ([Repairer.SetDamage]). The replica refuses stale reads, and delays its snapshots.
//  2. [Repairer.Reports] has the driver mark the replica as damaged in the topology. The cluster removes it from the
//     in-sync set if the others suffice. Until then, a primary serves the keys that it can read.
//  3. Node-2 asks node-1 for the span. Any replica can be the source, whatever the roles of the two. Node-1 responds
//     with the first [Piece] that it can read, which is the content at, say, entry 900.
//  4. Node-2 has applied entry 905 by then. It applies the entries 901 to 905 to the piece, and has the driver install
//     the result as a [Patch]. If it had been at entry 890, it would have waited for 900.
//  5. After the last piece, the driver clears the mark, and the primary lets the replica join the in-sync set again.
//
// Entries are blind writes, so node-2 has followed the log all the time. Its other keys have stayed current, and could
// have repaired a replica that is damaged elsewhere. A replica that has diverged, which package compare finds, is
// repaired in the same way.
//
// # Lost spans
//
// A span is lost while no reachable replica can repair it. The partition still needs new replicas, so a snapshot omits
// such spans and names them. They are damaged on the receiver too, and a replica that returns can still repair them.
//
// Only an operator can accept the loss:
//
//  1. The cluster lets the primary discard, starts the partition's DiscardEpoch, and makes all other replicas learners.
//  2. The primary reads its whole replica, and tries again to repair all damage.
//  3. A Patch with Discard declares the unreadable keys of each remaining span absent.
//  4. The primary reports the end of the damage. It then sends snapshots.
//
// # Invariants
//
//   - No response depends on a failed read, or on a read of a replica that is known to have diverged.
//   - A patch is the exact content of its span at the replica's applied position. Two logs that share a position
//     share all earlier entries, so this holds for a response of any age, epoch or session. A crash therefore leaves
//     a consistent replica at any time. A source that is behind the retained log cannot help until it has caught up.
//   - A repair deletes nothing in advance, and changes no key outside the damaged spans.
//   - A discard changes keys without an entry, so replicas from before and after it differ at the same position. They
//     never mix: the primary sends no snapshot before step 4, a replica from before the DiscardEpoch accepts no
//     entries, and after step 4 no replica installs an earlier piece into later data.
//
// A restart forgets the unreadable spans, so the driver reads a marked replica again. That does not find a divergence,
// so the checkpoint keeps the diverged spans.
package repair
