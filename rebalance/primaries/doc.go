// Package primaries balances load by moving primary roles between the replicas that a partition already has. Such a
// move copies no data, whereas a copy would add to the load. The cost is that a role can go only to the few nodes that
// hold its partition, and that no move helps a single hot key. The package is not public API.
//
// Suppose that three equal nodes serve 150, 90 and 60 requests a second, and that the first is the primary of
// partitions with 70, 45 and 35. If the third node has a replica of the one with 45, one move gives 105, 90 and 105. If
// only the second node has one, that move alone would overload it. The balancer then looks for a chain: the second node
// takes the partition, and passes one of its own on to the third.
//
// There is one search, and two goals for it:
//
//	[Even]     no chain makes the nodes more equal       for counts, which are exact
//	[Relieve]  no node is far above its share            for measured loads, which are noisy
//
// [Early] makes single moves while replicas are still being copied, and says which copies would allow more.
//
// A node's level is its load divided by its weight. Each chain lowers the level of its first node, and raises no other
// node to the level that the first one had. So the highest level never rises, and repeated balancing of the same loads
// ends.
//
// All functions are deterministic. They do not modify the [Problem], and are safe for concurrent use.
//
// # Sources
//
//   - With equal loads, a chain is the cost-reducing path of Harvey, Ladner, Lovász and Tamir, "Semi-matchings for
//     bipartite graphs and load balancing" (2003). An assignment without such a path is optimal.
//   - With unequal loads, the problem is NP-hard, and the chains are a local search: Glover, "Ejection chains,
//     reference structures and alternating path methods for traveling salesman problems" (1996).
//   - Adya and others, "Slicer: auto-sharding for datacenter applications" (OSDI 2016), also minimize the ratio of the
//     busiest node to the mean, and limit the moves.
package primaries
