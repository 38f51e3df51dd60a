// Package hashring computes which node a partition prefers. The package is not public API.
//
// Suppose that partition-3 needs another replica, and that node-2 and node-4 are equally good choices.
// A choice by list order would always favor the same node, and a random one would differ between
// leaders. This package ranks the nodes by hashes instead. Every leader gets the same ranking, and each
// partition gets its own.
//
// [IdealOwners] uses consistent hashing with bounded loads (Mirrokni, Thorup and Zadimoghaddam,
// "Consistent Hashing with Bounded Loads", SODA 2018). [Scorer] uses rendezvous hashing (Thaler and
// Ravishankar, "Using Name-Based Mappings to Increase Hit Rates", IEEE/ACM Transactions on
// Networking, 1998).
//
// Neither considers weights, zones or the replicas that nodes already hold. Package placement
// therefore uses the results only to break ties.
//
// All functions are pure and safe for concurrent use.
package hashring
