// Package membership decides how a node takes part in its cluster: when it bootstraps, registers,
// campaigns, stops and leaves.
//
// Suppose that the leader of three voters crashes. Both survivors notice that within milliseconds. If
// both campaigned, each would vote for itself, and neither would win. So each passes what it sees to
// [Elector.Next]. The one with the lower UUID is told to campaign now. The other is told to wait, and
// to ask again after 75 ms. By then it normally has a new leader, and does nothing.
//
// The package has five such state machines:
//
//   - [Formation] chooses the node that bootstraps a cluster of identical nodes.
//   - [Registrar] keeps the node's record in the topology.
//   - [Departure] removes the node permanently once it has been drained.
//   - [Shutdown] orders the steps of a graceful stop.
//   - [Elector] starts a Raft election early when the leader is known to be lost.
//
// The package is pure: it has no I/O, goroutines or clock. Each state machine has a Next method
// that takes an observation and returns an action. Package node collects the observations and
// executes the actions. A field named Now is the monotonic time since an origin of the caller's
// choice. The state machines are not safe for concurrent use.
package membership
