// Package placement assigns replicas to nodes while moving as little data as possible. Package primaries then chooses
// the primaries among them. They are not public API.
//
// Suppose that three nodes each hold all of 16 partitions, and that a fourth joins. The fair share of
// each node is now 12 of the 48 replicas. The solver takes 4 replicas from each old node, all of
// different partitions, and gives them to the new one. That makes 12 copies, and no balanced placement
// needs fewer. A placement that ignored the current replicas could also move some between the old
// nodes.
//
// Every result is a pure function of the [Problem], which identifies nodes and partitions by index.
// Ties are broken by node key, so the order of the nodes does not matter. All functions are safe for
// concurrent use as long as the caller does not modify the Problem.
//
// # Rules
//
// Each node has a share of all replicas in proportion to its weight. Its quota is that share, rounded
// down or up. A partition has at most one replica on a node, and none on a barred node. It has at most
// ceil(ReplicationFactor/zones) replicas in a zone, unless the other zones have too few allowed nodes.
// A pinned replica never moves. It counts toward its node's quota and its zone's cap, so the other
// replicas make room for it.
//
// Among the placements that satisfy these rules, [Replicas] looks for one with the fewest copies. A
// copy is a replica on a node that did not hold it before.
//
// # Algorithm
//
// The solver assigns slots to nodes. A partition has one slot for each replica that it should have.
// The steps are:
//
//  1. computeQuotas converts weights to quotas, respecting the capacity of each node and zone.
//  2. trim removes the replicas that violate a rule. All others stay.
//  3. fill assigns missing slots, starting with the partitions that miss the most. It prefers the
//     ideal owner, and otherwise takes the least loaded node that fits.
//  4. shed moves slots off nodes above their quota, and pull moves slots to nodes below it. Both move
//     the replicas of primaries last. Steps 3 and 4 begin with the copies in Problem.Preferred.
//  5. augment applies a sequence of moves (an augmenting path) where no single move fits.
//  6. reduceImbalance moves the remaining nodes as close to their quota as possible.
//
// This is a minimum-cost flow problem. Each copy in steps 3 and 4 is an augmenting path of cost one,
// and step 5 applies the cheapest path first. The result is therefore minimal, with two exceptions.
// Zone caps make the moves of one partition depend on each other, and the solver discards a path whose
// moves conflict. The search also has a work budget.
//
// # Sources
//
//   - Steps 3 to 5 are the successive shortest path algorithm: Ahuja, Magnanti and Orlin, "Network
//     Flows" (1993), section 9.7. The path search is the FIFO label-correcting form of Bellman-Ford,
//     from section 5.4 of the same book.
//   - Quotas are weighted max-min fair shares, computed by water-filling: Bertsekas and Gallager,
//     "Data Networks" (2nd edition, 1992), section 6.5.2.
//   - Ideal owners come from Mirrokni, Thorup and Zadimoghaddam, "Consistent Hashing with Bounded
//     Loads" (SODA 2018).
//   - Ties are broken by rendezvous hashing: Thaler and Ravishankar, "Using Name-Based Mappings to
//     Increase Hit Rates" (IEEE/ACM Transactions on Networking, 1998).
//
// Kafka's sticky assignor (KIP-54) has the same goal: balance first, then the fewest moves.
//
// # Rules that cannot be met
//
// A rule that cannot be satisfied, for example with fewer nodes than replicas, is not an error. The
// solver returns its best placement and lists the rule in [Placement].Conflicts.
package placement
