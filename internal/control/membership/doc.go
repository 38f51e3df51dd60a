// Package membership decides how a node takes part in its cluster. It has five state machines:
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
