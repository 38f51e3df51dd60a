// Package hashring computes which node a partition prefers. It is internal to ClusterKit and may
// change in any release.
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
