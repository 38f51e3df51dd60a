// Package ring maps keys to partitions. Nodes and clients both use it, so that they agree on the
// partition of every key.
//
//	key ──hash──▶ uint64 ──mod partition count──▶ partition
//
// For example, the XXH64 of "user:123" is 12838382303697200627. Of 16 partitions, that selects
// partition 3. After a split to 32 it selects partition 19, which is 3 + 16. Every key of partition 3
// ends up in 3 or 19, so the nodes that hold partition 3 can split it without any other data.
//
// A hash spreads any set of keys evenly. The cost is that a scan asks every partition, and that a transaction covers
// only keys with the same hash tag.
//
// The mapping is a contract with clients in other languages and never changes. [Hash] describes the supported hash
// functions. The file testdata/vectors.json has test vectors for such clients.
//
// All functions are pure and safe for concurrent use.
//
// The cluster's topology, not this package, records which nodes hold a partition. The rebalancer
// assigns them with help from the consistent hash ring in the subpackage [hashring], which
// names the node that each partition prefers. Package ring is public API, and hashring is not.
//
// [hashring]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/ring/hashring
package ring
