// Package stores checks package store under overlapping faults, on whole clusters in virtual time. It has only tests.
//
// In a history, clients write, delete, create and append, and never repeat a write that has failed. Concurrently,
// nodes, links and databases fail in an order that a seed determines. Databases are emptied, directories get lost, and
// old dumps and volumes return, but some disk always keeps the data. These promises must hold:
//
//   - No read and no in-sync replica lacks an acknowledged write, or has a refused one.
//   - None has a value that is older than one that a client has read.
//   - Nodes that have all lost their directories form no new cluster, and serve again when the directories return.
//   - After the faults, the cluster recovers without an operator, and no node remains suspended. Only an old volume on
//     the last in-sync replica may need a promotion, and another replica must then still have all the data.
//   - All replicas of a partition then become equal, also in the keys whose writes have failed. Those can be read.
//   - No node keeps rows of a partition that it no longer holds.
//   - The calls of Apply, Load and Drop for one partition never overlap.
//
// By default only a few seeds run. To run more, or to repeat one:
//
//	go test ./internal/systemtest/stores -run TestRandomFaults -args -seeds 200
//	go test ./internal/systemtest/stores -run TestRandomFaults -count 10 -args -first 42 -seeds 1
//
// A failing history prints its story: the faults, the changes of the partitions, and the writes of the key in question.
// The flag -logs adds the nodes' logs and the calls of their databases. The seed does not determine the requests, the
// order of goroutines or the timeouts of Raft, so a failure may take several runs to recur.
//
// The other tests measure what a crash costs if a copy takes 30 s.
package stores
