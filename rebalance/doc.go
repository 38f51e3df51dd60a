// Package rebalance decides which topology changes the Raft leader commits: failover, placement,
// healing, draining and balancing. It is internal to ClusterKit and may change in any release.
//
// [Plan] makes the decisions. It is a pure function from the committed topology, the observed gossip
// and lease state, and the age of each observation (a [Memory]) to a list of commands. It reads no
// clock, so the same input always produces the same plan.
//
// [Loop] calls Plan on the Raft leader and commits the result. It is a level-triggered reconciliation
// loop: a lost event delays work until the next poll, and a new leader needs only the topology.
//
// # Priorities
//
// Plan handles the most urgent work first:
//
//	failover      mark failed incarnations down and promote replicas; never throttled
//	placement     assign replicas to partitions that have none
//	housekeeping  update flapping marks, announced restarts, pauses and node records
//	moves         complete or abort the moves in flight
//	handover      move primaries off nodes that drain, restart or flap; copies no data
//	outages       copy partitions that have too few in-sync replicas to accept writes; throttled separately
//	healing       restore the replica count, least replicated partition first; throttled
//	drain         move replicas off draining nodes; throttled
//	balance       even out replicas; throttled, and delayed to batch joins
//	primaries     even out primaries; copies no data
//
// A pause stops everything below handover. As an exception, a pause after a mass failure still ends
// outages immediately, and heals partitions that have a single live replica after HealAfter.
//
// # Failures
//
// An incarnation has failed when there is evidence that its process crashed, when it has sent a leave
// message, or when its lease has expired. A gossip timeout alone never causes a failover.
//
// A replica whose copy failed does not count toward the replication factor, and the planner chooses
// another node. The failed replica stays in the topology until it is reset or its node restarts. This
// keeps the planner from choosing the same node again.
//
// # Other decisions
//
// [Preview] simulates a change to the cluster. [ManualMove] validates a move that an operator
// requests. [Admit] decides whether a node may register. All three are pure.
package rebalance
