// Package replog implements the replication rules of one partition's log. It has no clock, disk or
// network. The caller delivers topology changes and messages, and writes, sends and applies entries.
//
// Suppose that A is the primary in epoch 7, and that B and C follow it. Entry 11 is on all three disks,
// so it is committed. Entry 12 has reached only A and B when A crashes, so its caller has no response
// yet. The cluster may promote either follower, because both have every committed entry:
//
//   - If it promotes B, B appends an empty entry 13 in epoch 8, and sends 12 and 13 to C. The write of
//     entry 12 has then taken effect.
//   - If it promotes C, C appends an empty entry 12 in epoch 8. That conflicts with B's entry 12, so B
//     truncates its log. The write has had no effect.
//
// Either way, the logs are equal again, and the new primary serves once its empty entry is committed.
//
// # Rules
//
// The protocol is PacificA (Lin et al., 2008), which Kafka also uses: consensus decides who the primary
// and the in-sync replicas are, and the primary replicates the log to them.
//
//   - Only the primary of an epoch creates entries in that epoch.
//   - A follower accepts entries only if its log contains the position before them. It truncates its
//     log at the first entry that conflicts with them.
//   - An entry is committed when it is on the disks of the primary and of all required followers.
//     The required followers are the in-sync replicas and the learners that are about to be promoted.
//   - A follower acknowledges only entries that are on its disk and that it has compared with the
//     current primary's log.
//   - A follower ignores messages of lower epochs and of other sessions. A session identifies one
//     assignment of the partition to a node.
//   - A new primary appends an empty entry, the epoch mark. It may serve requests once the mark is
//     committed, because it does not know how far its predecessor committed.
//   - A follower stops being required only through a topology change.
//   - A learner may join the in-sync set once it is required and has all committed entries.
//   - With fewer than View.MinInSync in-sync replicas, nothing after the epoch mark is committed.
//   - A follower never truncates committed entries. If they conflict with the primary's log, which
//     happens only after an unclean promotion, it needs a snapshot.
//
// A linearizable read also needs a lease, which the caller checks.
package replog
