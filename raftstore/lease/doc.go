// Package lease grants each node a time-bounded right to act as a primary. A node without a valid lease must not act
// as one. A node that is partitioned, paused or suspended loses its lease by its own clock, before another node takes
// over its partitions. The package is not public API.
//
// Suppose that leases last 400 ms, and that a message takes 1 ms:
//
//	  0 ms  The leader starts a round, and pings every node.
//	  1 ms  Node-3 replies with a request for a lease.
//	  2 ms  A quorum of voters has replied, so the leader knows that it still leads. It grants
//	        node-3 a lease of 398 ms, counted from the request.
//	100 ms  Node-3 loses its network. It misses the next round, at 200 ms.
//	399 ms  The lease ends on the clock of node-3, which stops acting as a primary.
//	504 ms  The leader reports the lease as ended, and may give the partitions to other nodes.
//
// The two nodes never compare their clocks, and node-3 needs no message to stop. The 105 ms between the last two steps
// allow for a clock that runs slowly, and for an action that began just before the lease ended. A plain timeout cannot
// tell a dead node from a slow one, and would leave two primaries. The lease costs trust in the rates of the clocks,
// and replaces a node that has only stalled.
//
// # Terms
//
//   - The holder is the node that has the lease. Every active node is a holder, including the Raft
//     leader.
//   - A registration is the Raft index at which a node last became active. A lease is valid for one
//     registration.
//   - D is the lease duration. The leader chooses it from response times, between 0.4 s and 1.5 s by
//     default (duration.go).
//   - The expiry bound of D is 1.01·D + min(D/4, 100 ms). It allows for a holder's clock that runs 1 %
//     slower than the leader's, and for the delay between a lease check and the action that depends on
//     it.
//
// # Protocol
//
// The leader starts a round every D/2. It sends each active node a ping that announces D. The node
// replies with a pong that carries its current Raft term and a lease request. A round is confirmed when
// a quorum of voters has acknowledged it, or a later round, in the leader's term. The following rules
// apply:
//
//   - Quorum. The leader grants a lease only for a confirmed round that the holder has acknowledged.
//   - Start time. A lease lasts at most D from the start of its round. The holder does not know that
//     time, so it counts from when it sent the request. To compensate, the leader subtracts 102 % of
//     the time between the start of the round and the arrival of the request. The holder's clock keeps
//     running during a suspend.
//   - Expiry. The leader waits for the expiry bound, counted from the start of the lease's round. Only
//     then does it report the lease as ended (State.Expired).
//   - Leader change. A new leader waits for the expiry bound of the maximum D, counted from its
//     election. It may wait less once a quorum of voters has reported when the leases of earlier terms
//     expire (record.go). A voter that has restarted reports the expiry bound of the maximum D, counted
//     from its start. It does so before it has registered, so the election overlaps the wait.
//   - Longer leases. The leader grants a longer D only after a quorum has confirmed a round that
//     announced it.
//   - Finality. After the leader has reported a lease as ended, it grants that node no lease until the
//     node registers again.
//   - Registration. A holder uses a lease only while its own applied topology shows the same
//     registration. A node that missed its own failover therefore never combines a new lease with a
//     stale topology.
//
// # Safety
//
// Invariant: when a leader reports a node's lease as ended, the node has stopped using it. This covers
// every lease granted for the same registration in the leader's term or an earlier one. A deposed
// leader knows nothing about later terms, but it cannot commit a failover either. A leader reassigns a
// failed node's partitions only after that report, or on proof that the process has exited (see package
// gossip). A partition therefore never has two primaries. In a cluster of one node, the lock on DataDir replaces the
// report; see isOnlyNode in package rebalance.
//
// Let a lease be granted in term T for a round that started at time s. The holder stops using it no
// later than D after s on its own clock, which is within the expiry bound. The leader of T waits that
// long. Now consider the leader of a later term. The quorum that confirmed the round shares a voter
// with the quorum that elected the later leader. That voter acknowledged the round before it voted, so
// the election happened after s. The full wait therefore outlasts the lease. The shorter wait does too:
// the quorum that reports to the new leader also contains a voter that acknowledged the round, and that
// voter recorded D at s or later. If that voter has restarted since, its new process started after s.
//
// The model checker in explore_test.go runs the production logic through every order of events in a
// small cluster, within fixed bounds. It does so with the longest and with the shortest lease.
//
// The argument holds for every D. The allowance for drift is a fraction of D, and a timer that fires late
// only delays a report. Two errors of the clocks do not shrink with D, so clock.go allows for them
// separately: a suspend of under a millisecond, and the ticks of a coarse clock.
//
// # Availability
//
// These mechanisms avoid needless failovers. Safety does not depend on them. Their times are those of the
// default lease, and shrink with a shorter one (fsm.ScaleToLease). Those that concern the opening of a stream also
// grow with a longer one.
//
//   - A new leader gives each node one second to respond. A leader whose pings have stopped gets no
//     such grace period, because its silence is the reason for the election. A response ends the grace
//     period, even if the node cannot serve and requests no lease. It restarts that of the nodes that
//     the leader has yet to reach.
//   - A leader that starts its rounds late lengthens D, as it does for slow responses. If it was paused, it also
//     adds the pause to the time that each node has to respond.
//   - When D grows, the leader waits the longer expiry bound also for the nodes that are silent at that moment.
//   - While several nodes lose packets, the leader waits longer before it reports a lease as ended (loss.go).
//   - A leader reports no lease as ended while the quorum for a round is D/4 later than usual, or after it has had
//     none for D. That does not protect a node that has been silent since the election.
//   - The leader replaces a stream that carries no pong for 3/4 of D, and uses it until the new one
//     is ready. A node that receives no ping for that long dials the leader (reverse_dial.go), so a
//     firewall that rejects inbound connections at one end costs no lease. A voter then also considers
//     the leader silent, and a majority of such voters replaces it.
//   - Only a timely lease is a sign of life. With a round trip of 800 ms, grants arrive expired. After 3 s of that, the
//     leader ignores the node's requests, unless its quorum or most nodes are late too. A voter likewise considers the
//     leader silent after 3 s of requests without a grant that took under 250 ms, even if Raft's heartbeats arrive.
//     With a long lease, a voter that has restarted gives a new leader more time for the first grant; see
//     startingGrace.
//   - Some pings and their pongs are padded to a full packet. A path that drops only large packets (an
//     MTU black hole) cannot carry application data, so it must not keep a lease alive.
//   - If a pong is missing after D/8, the leader starts another round. For a distant node the rounds
//     then overlap. After packet loss, the extra segment makes TCP retransmit early instead of after
//     200 ms. A holder keeps its lease as long as two round trips plus the interval between rounds take
//     less than D.
//
// A holder may lose its lease when the cluster loses its quorum, or when an election outlasts the
// lease.
//
// # Ride-through
//
// Such a gap only delays new requests, but it would destroy running work: jobs, locks and streams. That
// work therefore continues for up to R after the end of the holder's last lease, where R is
// Config.RideThrough (expiry.go). A renewal for the same registration proves that no failover has
// happened in between. A longer lease would be simpler, but would slow the failover of every request. The cost of R is
// that a silent node's jobs resume late.
//
// Requests do not wait for R, so a holder must tell a lost leader from its own isolation. Once a renewal is D/8 late,
// it asks the voters every 20 ms whether their logs end its registration (inquiry.go, and package leadership). Work
// outlasts the lease only while a majority answers, and no voter says yes. A holder that reaches no majority thus
// cancels its work before the leader may replace it. A handler can still overlap with its successor in these cases:
//
//   - The holder loses the leader, but not a majority. It learns of its replacement up to 20 ms and a round trip late.
//     Voters of release 0.1.0 cannot tell it, so if only those answer, the work continues for R.
//   - It loses that majority after an answer, which counts for topology.GapTolerance and a round trip.
//   - It is distant, and its first answers get four round trips. That matters from about 50 ms for each.
//   - The lease is shorter than a gap; see below.
//   - It was paused. It then gets its usual time to ask, so that a stall alone cancels nothing.
//
// A holder with work also asks every 3 s, so that its connections to the voters are open. If the leader is lost, and
// round trips suddenly take over 200 ms, the holder cannot tell that from a cut, and cancels its work.
//
// A short lease also has gaps without an election, whenever a round is a few milliseconds late. Whatever R is, work
// therefore continues for topology.GapTolerance after the last renewal, and the node reports no loss of its quorum
// (Leases.HasQuorum). In the argument below, R stands for the longer of the two times.
//
// The successors wait instead. The commit that marks a silent node as down lists it as a
// topology.Straggler, which blocks its locks and the jobs of its partitions. By the invariant above, the
// lease had ended before that commit. Any leader that has seen the entry for R, plus an allowance for
// drift, therefore knows that the work was canceled, and removes the entry (rebalance/stragglers.go).
// The argument needs no knowledge of when the lease ended, so it holds through further elections.
// A straggler that learns of its failover cancels its work immediately, and then removes the entry itself.
package lease
