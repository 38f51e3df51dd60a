// Package lag decides which followers the commits of a partition wait for. It is deterministic: it has no I/O,
// goroutines or clock of its own. It is not safe for concurrent use.
//
// A commit waits for every in-sync replica, so one slow follower would slow all writes. A fixed timeout cannot tell a
// slow node from a busy cluster. The primary therefore compares each follower with the other replicas.
//
// # A follower freezes
//
// Suppose node-1 is the primary, writes take 2 ms, the threshold is 40 ms, and node-3 freezes for 100 ms:
//
//	  0 ms   Node-1 appends an entry, and starts to time it on each replica.
//	  2 ms   Node-1 and node-2 have stored it. Node-3 alone lacks it, so node-3 is behind.
//	 52 ms   A check finds that node-3 has been behind for more than 40 ms, so it is late. It changes from InSync to
//	         Leaving, and node-1 asks the cluster to remove it. Commits still wait for it. Its node earns a probation
//	         of 100 ms, twice the time for which it has been behind.
//	 55 ms   The topology shows the removal. Node-3 is Lagging, and writes commit on two replicas. Node-1 probes
//	         it, and restarts its timer. A longer pause would make it late again, and extend the probation.
//	100 ms   Node-3 wakes, responds and catches up. It stays out, because of the probation.
//	152 ms   The probation is over. Node-3 is Joining: commits wait for it again. It has all committed entries, so
//	         node-1 asks the cluster to add it. When the topology shows that, it is InSync.
//
// A longer freeze costs the writers the same 55 ms. But a Lagging follower is still timed, so its probation keeps
// growing: after a freeze of 300 ms, node-3 returns at about 820 ms.
//
// The scripts follower-*.txt in replica/internal/sim/testdata/scripts run this story and others on real engines.
//
// # The rule
//
// A follower leaves the in-sync set when it is late, or when its node is unfit. It joins when it has caught up, and its
// node is neither unfit nor on probation. Availability overrides both: a follower that the partition needs stays, and
// joins, however slow it is. A follower is needed if the partition would have fewer than MinInSyncReplicas without it.
// The last follower is also needed for the first second of a delay, because a failover would be impossible without it.
// [Next] is this rule, and [Standing] defines its words.
//
//	from               to        when                                           who decides
//	Learner, Lagging   Joining   caught up, and timely or needed                the primary
//	Joining            InSync    it has all committed entries                   the cluster, on request
//	Joining, InSync    Leaving   late or unfit, and not needed                  the primary
//	Leaving            Lagging   the removal commits                            the cluster, on request
//	Leaving            Joining   needed again, and it was not in the set yet    the primary
//	Learner            Lagging   caught up, but not timely                      the cluster, on request
//	Lagging, Leaving   Learner   stalled for a minute, or it has lost its log   the cluster, on request
//
// # Why a wrong decision loses no write
//
// Only the cluster changes the in-sync set, and a failover promotes any replica in it. Commits must therefore wait for
// a follower from before it is added until after it is removed, which is why Joining and Leaving exist. This package
// can make commits wait, but only the topology ends that wait. Each removal starts a new session, which is a number in
// the topology, and the primary then starts a new [Follower] for that replica. A request names its epoch and session,
// so the cluster refuses a delayed request to add a follower that has been removed since.
//
// # What is per partition, and what is per node
//
// Each partition has its own [State] for a follower, in a [Group], and times its own entries. Node-3 thus leaves only
// the partitions that had a write while it was frozen. The [Monitor] adds up the waits of all partitions for each node.
// Probation belongs to the node, and keeps it from joining in any of them. So does being unfit, which removes it from
// all of them: its disk is slow, stuck or full, or it is faulty, which means late about half of the time.
//
// All of this is in the memory of the primary's node. Other primaries judge node-3 for themselves, and a new primary
// starts from the topology. A node that restarts or goes down gets a clean history.
//
// # Using the package
//
//	event                                       calls
//	the node becomes or stops being a primary   Monitor.AddGroup, Group.Remove
//	a new topology                              Monitor.SetTopology, then Group.SetFollowers
//	an entry is appended                        Monitor.ObserveProposal
//	the log or a follower has progressed        Group.Measure, then Follower.Update for each follower
//	CheckInterval after Env.ScheduleCheck       Monitor.Check
//	a tick                                      Monitor.Tick, then Group.Tick and Disk.Tick in any order
//	disk work starts or ends                    the methods of Disk
//
// # Limits and exceptions
//
//   - The threshold is Config.SlowThreshold. The limit is higher if the other replicas took more than half of that, and
//     where a delay is expected, but at most [Timeout]; see compareWithOthers.
//   - A probation lasts at most 2 s after the last delay. A node that was late for three separate writes in a row must
//     also store one on time, or else wait another 5 s; see history.
//   - If two followers stop, neither is the only one that lacks an entry. Both become late after Timeout.
//   - Even a needed follower leaves if it needs a snapshot, or has kept the partition from serving reads for 3 s.
//   - A follower is awaited while a move or a drain cannot end without it. It is then timely unless it is later than
//     Timeout, or its disk is impaired; see awaitsFollower.
//   - A primary without a lease finds no follower late, because it may be the one that is cut off; see canJudge.
//   - A primary cannot remove itself. If its own disk is the slow one, it reports that to the cluster; see [Disk].
package lag
