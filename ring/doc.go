// Package ring maps keys to partitions. Nodes and clients both use it, so that they agree on the
// partition of every key.
//
//	key ──hash──▶ uint64 ──mod partition count──▶ partition
//
// The mapping is a contract with clients in other languages and never changes. [Hash] describes the
// supported hash functions. The file testdata/vectors.json has test vectors for such clients.
//
// All functions are pure and safe for concurrent use.
//
// The cluster's topology, not this package, records which nodes hold a partition. The rebalancer
// assigns them with help from the consistent hash ring in the subpackage hashring.
package ring
