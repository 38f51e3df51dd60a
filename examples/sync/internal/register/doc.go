// Package register keeps one linearizable register per key on the replicas of a partition.
// Reads and writes need a quorum of the replicas, but no leader.
//
// The protocol is the multi-writer ABD register (Attiya, Bar-Noy and Dolev, "Sharing memory
// robustly in message-passing systems", 1995; Lynch and Shvartsman, 1997). Membership changes
// use joint quorums, as in RAMBO (Gilbert, Lynch and Shvartsman, 2010).
//
//   - [Coordinator] runs reads and writes, in a client or in a node.
//   - [Replica] stores records, serves requests and copies state from other members.
//   - [Config] lists the members of a partition. [Config.Next] decides each membership change.
//   - [Peers] carries requests with net/rpc over ClusterKit streams.
//   - [Node] connects these parts to ClusterKit.
//
// Linearizability depends on the following rules. TestLinearizability_NeedsEveryRule disables
// each in turn and expects the checker to find a violation.
//
//  1. A write first queries a quorum for the highest version, and uses the next one.
//     A unique writer ID breaks ties.
//  2. A read queries a quorum.
//  3. If the quorum disagrees, the read writes the newest record back to a quorum before it
//     returns (read repair).
//  4. Every request carries a Config number. A replica that has adopted a later Config rejects
//     the request (fencing).
//  5. During a membership change, a quorum is a majority of the old members and a majority of
//     the new members (joint quorum).
//  6. A new member copies from a majority of the old members, all of which have adopted the change.
//  7. A node that lost its disk is a new member.
//  8. A retried write keeps its version.
//  9. A delete writes a tombstone, which is never removed.
//
// The package offers no compare-and-set and no increment, because those need consensus.
package register
