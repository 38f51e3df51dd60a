// Package lag decides which followers the commits of a partition wait for. It is deterministic: it has no I/O,
// goroutines or clock of its own. It is not safe for concurrent use.
//
// A commit waits for every in-sync replica, so one slow follower would slow all writes. A fixed timeout cannot tell a
// slow node from a busy cluster. The primary therefore compares each follower with the other replicas.
//
// # The rule
//
// An entry is on time unless a node takes Config.SlowThreshold longer to store it than followers usually do, and three
// times as long. Otherwise the delay adds to the node's cost, a sum that fades over 3 s, but only while the node
// stores entries. A node is slow from when its cost is 500 ms above twice the usual cost, until it is 250 ms above.
// It leaves the in-sync sets, and that counts against it, so the cluster moves its primary roles. A follower that stops
// cannot wait for a sum: it leaves a partition at the deadline, when it alone has lacked an entry for the threshold
// plus 30 ms. A node returns when it stores entries on time, and its cost is below that lower mark. While any replica
// lags, idle primaries write empty test entries to find that out.
//
// Suppose writes take 2 ms, and the threshold is 10 ms. If node-3 freezes for 100 ms, it misses the deadline, leaves at
// 55 ms, and is back at about 200 ms. If each of its syncs takes 20 ms, it misses no deadline, but is slow after about
// half a second of writes. The scripts follower-*.txt in replica/internal/sim/testdata/scripts tell such stories.
//
// Availability overrides the rule: a follower that MinInSyncReplicas needs stays, and joins, however slow it is.
// The last follower, and the last one outside the primary's zone, count as timely: they stay unless an entry takes them
// [Timeout], and join if it takes half of that.
// [Next] makes these changes, and [Standing] defines their words.
//
//	from               to        when                                           who decides
//	Learner, Lagging   Joining   caught up, and timely or needed                the primary
//	Joining            InSync    it has all committed entries                   the cluster, on request
//	Joining, InSync    Leaving   unfit, and not needed                          the primary
//	Leaving            Lagging   the removal commits                            the cluster, on request
//	Leaving            Joining   needed again, and it was not in the set yet    the primary
//	Learner            Lagging   caught up, but not timely                      the cluster, on request
//	Lagging, Leaving   Learner   stalled for a minute, or it has lost its log   the cluster, on request
//
// # Copies
//
// Suppose node-2 sends a partition to a new node-4. That keeps both busy, so each may be 200 ms late at no cost. In
// return, the copy rests for up to three quarters of the time while commits on either node suffer; see [Monitor.Rest].
// If the log of node-2 stays late even so, the copy is not the cause, and node-2 reports its disk; see [Disk].
//
// # Why a wrong decision loses no write
//
// Only the cluster changes the in-sync set, and a failover promotes any replica in it. Commits must therefore wait for
// a follower from before it is added until after it is removed, which is why Joining and Leaving exist. This package
// can make commits wait, but only the topology ends that wait. Each removal starts a new session, which is a number in
// the topology, and the primary then starts a new [Follower] for that replica. A request names its epoch and session,
// so the cluster refuses a delayed request to add a follower that has been removed since.
//
// # Using the package
//
//	event                                       calls
//	the node becomes or stops being a primary   Monitor.AddGroup, Group.Remove
//	a new topology                              Monitor.SetTopology, then Group.SetFollowers
//	an entry is appended                        Monitor.ObserveProposal
//	the log or a follower has progressed        Group.Measure
//	CheckInterval after Env.ScheduleCheck       Monitor.Check
//	a tick                                      Monitor.Tick, then Group.Tick, Group.NeedsTestEntry and Disk.Tick
//	disk work starts or ends                    the methods of Disk
//
// # Limits and exceptions
//
//   - Each primary's node keeps its own costs, in memory. A node that restarts or goes down starts without a cost.
//   - Some delays are expected, cost nothing and extend the deadline; see expectedDelay.
//   - A node that becomes distant during a copy, by less than 200 ms, is found slow only after its copies.
//   - The deadline is [Timeout] for followers that stop together, and for a last one, which stays whatever it costs.
//   - A primary finds no follower slow if it writes to only one, or if over two thirds of them are slow.
//   - If a primary has followers in other zones, they alone define what is usual; see measureUsual.
//   - Even a needed follower leaves if it needs a snapshot, or has kept the partition from serving reads for 3 s.
//   - A follower is awaited while a move or a drain cannot end without it. It is then timely unless it is later than
//     Timeout, or its disk is full or stuck; see awaitsFollower.
//   - A primary without a lease finds no follower late, because it may be the one that is cut off; see canJudge.
//   - A primary cannot remove itself. If its own disk is the slow one, it reports that to the cluster; see [Disk].
package lag
