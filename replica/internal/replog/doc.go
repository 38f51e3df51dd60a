// Package replog implements the replication rules of one partition's log. It has no clock, disk or
// network. The caller delivers topology changes and messages, and writes, sends and applies entries.
//
// The protocol is PacificA (Lin et al., 2008), which Kafka also uses: consensus decides who the
// primary and the in-sync replicas are, and the primary replicates the log to them.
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
