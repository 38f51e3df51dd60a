package membership

import (
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// RegistrationTimeout limits one registration attempt, so that a lost request is sent again.
	RegistrationTimeout = 2 * time.Second
	// maxRegistrationTimeout limits the attempts that follow unanswered ones; see Registrar.Timeout.
	maxRegistrationTimeout = 4 * RegistrationTimeout
	// RetryInterval is the least time between registration attempts, steps of a departure, or repeated reports.
	RetryInterval = 200 * time.Millisecond
	// JoinWarningDelay is how long joining may fail before the node logs a warning. Early failures
	// are normal, because the leader admits a node only after gossip has reported it.
	JoinWarningDelay = 3 * time.Second
)

// RegistrationAction is the result of Registrar.Next.
type RegistrationAction uint8

const (
	// RegistrationIdle means that the node waits for a new topology or the next lease check.
	RegistrationIdle RegistrationAction = iota
	// RegistrationSubmit means that the node proposes its record and then calls HandleAttempt.
	RegistrationSubmit
	// RegistrationReportPositions means that the node proposes the log positions of its replicas.
	RegistrationReportPositions
)

// RegistrationObservation is the input of Registrar.Next.
type RegistrationObservation struct {
	// Now is the time since the Registrar was created.
	Now time.Duration
	// Registered is the result of IsRegistered.
	Registered bool
	// PositionsRequested is true if a partition needs this node's log position to choose a primary.
	PositionsRequested bool
}

// Attempt describes a finished registration attempt.
type Attempt struct {
	// Started and Finished are times since the Registrar was created.
	Started, Finished time.Duration
	// Err is nil if the leader accepted the proposal.
	Err error
	// QuorumLost is true if too few voters are reachable to elect a leader.
	QuorumLost bool
}

// AttemptVerdict is the result of Registrar.HandleAttempt.
type AttemptVerdict uint8

const (
	// AttemptContinue means that the node pauses and then calls Next again.
	AttemptContinue AttemptVerdict = iota
	// AttemptWarn is like AttemptContinue, but the node first logs the error as a warning.
	AttemptWarn
	// AttemptRefused means that the cluster has rejected the node permanently, and the node must exit.
	AttemptRefused
)

// Registrar keeps a node's record in the topology. It is level-triggered: the node registers
// whenever the committed record is not its own active one. A node that was wrongly marked as down
// therefore returns without help. The zero value is ready to use.
type Registrar struct {
	// warningDelayStart is the time from which JoinWarningDelay is measured: the last time at which the
	// node was registered, or at which an attempt failed because the quorum was lost.
	warningDelayStart time.Duration
	// leaseMissing is true from a failed lease check until the next attempt or successful check.
	leaseMissing bool
	// conflictSince is when the current series of conflicts began. It is valid if inConflict is true.
	conflictSince time.Duration
	inConflict    bool
	// timeout is the result of Timeout, or 0 for RegistrationTimeout.
	timeout time.Duration
}

// Timeout returns the time limit of the next attempt. It doubles after each attempt without a response. The leader
// may have a queue of registrations, and a node that gives up loses its place and costs the leader a new connection.
func (r *Registrar) Timeout() time.Duration { return max(r.timeout, RegistrationTimeout) }

// Next returns the action to take now.
func (r *Registrar) Next(o RegistrationObservation) RegistrationAction {
	switch {
	case !o.Registered || r.leaseMissing:
		return RegistrationSubmit
	case o.PositionsRequested:
		return RegistrationReportPositions
	}
	r.warningDelayStart = o.Now
	return RegistrationIdle
}

// HandleLeaseCheck records the result of a periodic lease check. A node that was removed during a
// network partition receives no more log entries, so its topology still shows it as registered.
// The missing lease is the only symptom, and it makes the node register again.
func (r *Registrar) HandleLeaseCheck(hasLease bool) { r.leaseMissing = !hasLease }

// HandleAttempt records the result of a RegistrationSubmit action and decides how to proceed.
func (r *Registrar) HandleAttempt(a Attempt) AttemptVerdict {
	r.leaseMissing = false
	if errors.Is(a.Err, topology.ErrUnknown) {
		r.timeout = min(2*r.Timeout(), maxRegistrationTimeout)
	} else {
		r.timeout = 0
	}
	if !r.inConflict {
		r.conflictSince = a.Finished
	}
	r.inConflict = errors.Is(a.Err, topology.ErrConflict)
	switch {
	case a.Err == nil:
		return AttemptContinue
	case errors.Is(a.Err, topology.ErrInvalid):
		return AttemptRefused
	case r.inConflict && a.Started-r.conflictSince > RegistrationTimeout:
		// Another live process has this node's identity or address. A shorter conflict proves
		// nothing, because the lease of this node's previous process may not have expired yet.
		return AttemptRefused
	case a.QuorumLost:
		r.warningDelayStart = a.Finished // The node logs a lost quorum separately.
		return AttemptContinue
	case a.Finished-r.warningDelayStart > JoinWarningDelay:
		return AttemptWarn
	}
	return AttemptContinue
}

// IsRegistered reports whether the node is active in t, with a record that matches self.
func IsRegistered(t *topology.Topology, self *topology.Node) bool {
	n := t.Node(self.ID)
	return n != nil && n.State == topology.NodeActive && fsm.SameRecord(n, self)
}

// WasRegistered reports whether t contains this incarnation of the node, in any state.
func WasRegistered(t *topology.Topology, self *topology.Node) bool {
	n := t.Node(self.ID)
	return n != nil && n.UUID == self.UUID && n.Incarnation == self.Incarnation
}
