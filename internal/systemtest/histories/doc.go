// Package histories checks the invariants of the control plane on whole clusters in virtual time. It has only tests.
//
// A history is one run of a clustertest cluster under a sequence of faults, which a test spells out or draws from a
// seed. The lifecycle matrix lets the cluster recover after each event. Here the faults overlap, clocks drift and
// hooks fail. These invariants must hold regardless:
//
//   - At any instant, at most one node considers itself the primary of a partition or a key.
//   - An epoch of a partition has the same primary on all nodes.
//   - Every topology that a node applies is valid, and a valid successor of the previous one.
//   - The cluster never reports a running process as crashed.
//   - After the faults, the hooks receive the final assignments, and no acknowledged write is lost.
//
// By default only a few seeds run. To run more, or to repeat one with the logs of its nodes:
//
//	go test ./internal/systemtest/histories -run TestHistories -args -seeds 1000
//	go test ./internal/systemtest/histories -run TestHistories -v -args -seed 42
//
// A failing history prints its events. The seed determines the faults, but not the order of goroutines or the random
// timeouts of Raft, so a failure may take several runs to recur.
package histories
