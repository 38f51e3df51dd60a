// Package membership decides how a node takes part in its cluster: when it bootstraps, registers,
// stops and leaves.
//
// Suppose that the leader declares node-2 failed during a pause. When node-2 resumes, it tells [Registrar.Next] that
// the topology no longer lists it as active, and is told to register again.
//
// The package has four such state machines:
//
//   - [Formation] chooses the node that bootstraps a cluster of identical nodes.
//   - [Registrar] keeps the node's record in the topology.
//   - [Departure] removes the node permanently once it has been drained.
//   - [Shutdown] orders the steps of a graceful stop.
//
// The package is pure: it has no I/O, goroutines or clock. Each state machine has a Next method
// that takes an observation and returns an action. Packages join and node collect the observations and
// execute the actions. A field named Now is the monotonic time since an origin of the caller's
// choice. The state machines are not safe for concurrent use.
package membership
