package membership

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// leaveGracePeriod is the minimum time between a leave request and the node's removal. If all nodes
// are asked to leave together, the leader cancels the requests. The delay lets it do so before any node
// is removed.
const leaveGracePeriod = 2 * time.Second

// DepartureAction is the result of Departure.Next.
type DepartureAction uint8

const (
	// DepartureStay means that the node remains a member. It is not leaving, or it still holds replicas.
	DepartureStay DepartureAction = iota
	// DepartureWait means that the node is drained, but a grace period is still running.
	DepartureWait
	// DepartureAwaitDemotion means that the node waits for the leader to make it a non-voter.
	// Removing a voter could leave the other voters without a quorum.
	DepartureAwaitDemotion
	// DepartureRemoveRecord means that the node proposes its own removal, and exits if that succeeds.
	DepartureRemoveRecord
	// DepartureExit means that the node exits, because its record has already been removed.
	DepartureExit
)

// DepartureObservation is the input of Departure.Next.
type DepartureObservation struct {
	Now time.Duration
	// Record is the node's record in the topology, or nil if there is none.
	Record *topology.Node
	// Drained is the result of IsDrainedToLeave.
	Drained bool
	// Voter is true if the node has a Raft vote. It is ignored unless Drained is true.
	Voter bool
}

// departurePhase is how far a Departure has progressed.
type departurePhase uint8

const (
	phaseStaying  departurePhase = iota // The node has no leave request.
	phaseDraining                       // The node has a leave request and still holds replicas.
	phaseDrained                        // The node has a leave request and holds no replicas.
)

// Departure decides when a node that was asked to leave is removed from the cluster permanently.
type Departure struct {
	// WithdrawDelay is how long a drained node keeps running, so that load balancers can notice
	// that it is no longer ready.
	WithdrawDelay time.Duration

	phase       departurePhase
	requestedAt time.Duration // unused in phaseStaying
	drainedAt   time.Duration // used only in phaseDrained
}

// Next returns the action to take now.
func (d *Departure) Next(o DepartureObservation) DepartureAction {
	if o.Record == nil && d.phase == phaseDrained {
		return DepartureExit
	}
	if o.Record == nil || o.Record.Intent != topology.IntentLeave {
		d.phase = phaseStaying
		return DepartureStay
	}
	if d.phase == phaseStaying {
		d.requestedAt = o.Now
	}
	if !o.Drained {
		d.phase = phaseDraining
		return DepartureStay
	}
	if d.phase != phaseDrained {
		d.phase = phaseDrained
		d.drainedAt = o.Now
	}
	switch {
	case o.Now-d.requestedAt < leaveGracePeriod, o.Now-d.drainedAt < d.WithdrawDelay:
		return DepartureWait
	case o.Voter:
		return DepartureAwaitDemotion
	}
	return DepartureRemoveRecord
}

// IsDrainedToLeave reports whether this process is active, was asked to leave, and holds no replicas.
// The record of an earlier process does not count, because a node that replays its log passes through its old leaves.
func IsDrainedToLeave(t *topology.Topology, self *topology.Node) bool {
	n := t.Node(self.ID)
	return WasRegistered(t, self) && n.State == topology.NodeActive && n.Intent == topology.IntentLeave &&
		!t.HasReplicas(n.ID)
}
