// Package locks orders the read-modify-write cycles on the keys of one partition. It is pure, and not safe for
// concurrent use.
//
// An update reads a key, runs the caller's function, and writes. The primary refuses the write if the key has changed
// since the read, so the fastest cycle wins. Suppose caller A runs on the primary's node and needs 0.1 ms per cycle,
// and caller B needs 5 ms from another zone. Without locks, A would change the key 50 times during each of B's
// attempts, and B would never succeed.
//
// # Key locks
//
// A key lock runs the cycles on one key in the order of their arrival:
//
//  1. B's OpGetForUpdate acquires the lock ([Table.Acquire]), and reads the key. A's waits.
//  2. B runs its function, and sends a write with the lock's ID.
//  3. The primary evaluates the write, and calls [Table.Release]. A reads while B's write is still committing.
//     If no write arrives, the lock expires after [KeyTimeout].
//
// # Priority
//
// A key lock delays only the callers that ask for it. A plain write never asks, and neither does a fast transaction,
// so both can still starve B. After some conflicts, B therefore asks for a lock with priority:
//
//  1. Its OpGetForUpdate claims the keys and ranges that the last attempt has read. It waits until no earlier lock
//     claims any of them.
//  2. From the grant on, the primary delays the other writes to those keys ([Table.Delay]). That is the last step
//     before a write gets its entry, so it also catches the writes that were already on their way.
//  3. A transaction that needs other keys this time claims them before it reads them. Such a claim waits for no lock.
//  4. B's write releases the lock. If none arrives, the lock expires after protocol.Priority.Duration.
//  5. The primary evaluates the delayed writes before it grants another lock.
//
// An update acquires both locks in that order, with one ID. A transaction acquires only the second.
//
// # Invariants
//
//   - Correctness never depends on a lock, because the primary validates the holder's write like any other. Locks are
//     therefore not replicated, and a failover drops them.
//   - A write waits only for the locks that were granted when its delay began. A series of holders thus delays it
//     for at most protocol.MaxPriorityDuration.
//   - A write waits for at most half of the remaining TTL of its keys, so a delay cannot make a renewal miss its
//     deadline. The holder has a conflict instead. Expiry never waits.
//   - There is no deadlock. A request waits only for earlier requests, and no write waits for a lock before its grant.
//     A holder keeps its lock only while its write waits for a later grant, so holders cannot form a cycle.
//   - A lock with priority observes every entry, whether or not its write has waited. [Table.ProvesUnchanged] relies on
//     that, and on nothing else here.
package locks
