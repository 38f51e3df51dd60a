// Package lag decides which followers the commits of a partition wait for. It is pure, and not safe for concurrent use.
//
// A commit waits for every in-sync replica, so one slow follower would slow all writes. A fixed timeout cannot tell a
// slow node from a busy cluster. The primary therefore compares each follower with the other replicas.
//
// # A follower pauses
//
// Suppose node-1 is the primary, writes take 2 ms, and node-3 pauses for 100 ms:
//
//	  0 ms   Node-1 appends an entry, and starts to time it on each replica.
//	  2 ms   Node-1 and node-2 have stored it. Node-3 alone lacks it, so node-3 is behind.
//	 52 ms   A check finds that node-3 has been behind for more than 40 ms, so it is late. It changes from InSync to
//	         Leaving, and node-1 asks the cluster to remove it. Commits still wait for it. Its node earns a probation
//	         of 100 ms, twice the time for which it has been behind.
//	 55 ms   The topology shows the removal. Node-3 is Lagging, and writes commit on two replicas.
//	100 ms   Node-3 wakes and catches up, because node-1 has kept sending. It stays out, because of the probation.
//	152 ms   The probation is over. Node-3 is Joining: commits wait for it again. It has all committed entries, so
//	         node-1 asks the cluster to add it. When the topology shows that, it is InSync.
//
// The scripts follower-*.txt in replica/internal/sim/testdata/scripts run this story and others on real engines.
//
// # The rule
//
// A follower leaves the in-sync set when it is late, or when its node is unfit. It joins when it has caught up, and its
// node is neither unfit nor on probation. Availability overrides both: a follower that the partition needs stays, and
// joins, however slow it is. [Next] is this rule, and [Standing] defines its words.
//
//	            caught up,                  the topology
//	Learner ──  and timely  ──▶  Joining ── shows it ──▶ InSync
//	   │        or needed         │   ▲                    │
//	   │            ▲             ▼   │ needed             │ late or unfit,
//	   │ caught up, │            Leaving ◀─────────────────┘ and not needed
//	   ▼ not timely │               │
//	Lagging ────────┘               │ the topology shows it
//	   ▲────────────────────────────┘
//
// Only the cluster changes the in-sync set, and a failover promotes any replica in it. Commits must therefore wait for
// a follower from before it is added until after it is removed, which is why Joining and Leaving exist. The rule itself
// only asks for changes, so a wrong decision loses no committed write.
//
// # What is per partition, and what is per node
//
// Each partition has its own [State] for a follower, in a [Group], and times its own entries. Node-3 thus leaves only
// the partitions that had a write during its pause. The [Monitor] adds up the waits of all partitions for each node.
// Probation belongs to the node, and keeps it from joining in any of them. So does being unfit, which removes it from
// all of them: its disk is slow, stuck or full, or it is faulty, which means late about half of the time.
//
// All of this is in the memory of the primary's node. Other primaries judge node-3 for themselves, and a new primary
// starts from the topology. A node that restarts or goes down gets a clean record.
//
// # Limits and exceptions
//
//   - The 40 ms are Config.SlowThreshold. The limit is higher if the other replicas took more than half of that, and
//     where a delay is expected, but at most [Timeout]; see compareWithOthers.
//   - A probation lasts at most 2 s after the last delay. A node that is often late stays out longer; see record.
//   - If two followers stop, neither is the only one that lacks an entry. Both become late after Timeout.
//   - A follower is needed if the partition would have fewer than MinInSyncReplicas without it; see isNeeded.
//   - A move or a drain may depend on a slow follower. That one is timely unless it is later than Timeout, or its disk
//     is impaired; see awaitsFollower.
//   - A primary without a lease blames no follower, because it may be the one that is cut off.
//   - A primary cannot remove itself. If its own disk is the slow one, it reports that to the cluster; see [Disk].
package lag
