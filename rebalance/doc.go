// Package rebalance decides which topology changes the Raft leader commits: failover, placement, healing, draining
// and balancing. It is not public API, and may change in any release.
//
// An application previews the moves with [Admin.Plan], and causes them with calls such as [Admin.Drain],
// [Admin.SetWeight] and [Admin.MovePartition]. [Admin.PauseRebalancing] suspends the balancing.
//
// Suppose that node-3 of five nodes crashes. It has about 10 of the 48 replicas, and is the primary of
// 3 partitions. The leader makes a plan after each event, and when a delay ends:
//
//	at 0 s   gossip proves the crash   mark node-3 down, which promotes 3 other replicas
//	at 5 s   nothing has changed       wait, because node-3 will probably return
//	at 60 s  HealAfter has passed      start as many copies as the limits allow
//	later    a copy has finished       complete its move, and start the next copy
//
// No plan knows the one before. If another node becomes the leader halfway, it finds the unfinished
// moves and the missing replicas in the topology, and continues.
//
// [Plan] makes the decisions. It is a pure function from the committed topology, the observed gossip
// and lease state, the load, and the age of each observation (a [Memory]) to a list of commands. It reads
// no clock, so the same input always produces the same plan.
//
// [Loop] calls Plan on the Raft leader and commits the result. It is a level-triggered reconciliation
// loop: a lost event delays work until the next poll, and a new leader needs only the topology.
//
// # Subpackages
//
// Plan decides when to move. Four subpackages, which are not public API either, tell it where. When a fourth node
// joins three that hold 48 replicas, [placement] chooses the 12 that it gets, with the fewest copies. [primaries] then
// chooses which replica of each partition leads, so that the nodes do equal work, and [load] measures that work.
// [monitor] brings each node's measurements to the leader.
//
// # Priorities
//
// Plan handles the most urgent work first:
//
//	failover      mark failed incarnations down and promote replicas; never throttled
//	placement     assign replicas to partitions that have none
//	housekeeping  update suspensions, announced restarts, pauses and node records
//	moves         complete or abort the moves in flight
//	handover      move primaries off nodes that restart, are unfit or cannot drain; copies no data
//	urgent        copy partitions that refuse writes, or that keep a new node from being ready; throttled separately
//	healing       restore the replica count, least replicated partition first; throttled
//	drain         move replicas off draining nodes, each with its role; throttled
//	balance       even out replicas; throttled
//	work          move primaries to replicas that declare their singleton, or that are not suspended
//	relief        while copies remain, give primary roles to the nodes below their share; see relief.go
//	pins          return primary roles to the nodes on which an operator has pinned them
//	singletons    even out the singletons, by moving the primary roles of their home partitions
//	primaries     even out the load of the primaries, or their counts in an idle cluster; copies no data
//
// # Failures
//
// An incarnation has failed when there is evidence that its process crashed, when it has sent a leave
// message, or when its lease has expired. A gossip timeout alone never causes a failover.
//
// # Other decisions
//
// [Preview] simulates a change to the cluster. [ManualMove] validates a move that an operator
// requests. [Admit] decides whether a node may register. All three are pure.
//
// # Exceptions
//
// If a node would have to copy all its data after a restart, healing starts after 2 s by default. See healing.go.
//
// A pause stops every priority below handover. But a pause after a mass failure still ends
// outages immediately, and heals partitions that have a single live replica after HealAfter.
//
// A replica whose store is down, or whose copies fail, for HealAfter does not count toward the replication
// factor, and the planner chooses another node. The failed replica stays in the topology, and is retried. This
// keeps the planner from choosing the same node again. See out.go. A node that seems unable to copy anything gets no
// new replicas, so the others divide its share. See failingReceivers.
//
// [Admin.Plan]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Admin.Plan
// [Admin.Drain]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Admin.Drain
// [Admin.SetWeight]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Admin.SetWeight
// [Admin.MovePartition]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Admin.MovePartition
// [Admin.PauseRebalancing]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Admin.PauseRebalancing
// [load]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/rebalance/load
// [monitor]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/rebalance/monitor
// [placement]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/rebalance/placement
// [primaries]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/rebalance/primaries
package rebalance
