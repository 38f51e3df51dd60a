package lag

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// membershipRetryInterval is how long the primary waits before it repeats a MembershipChange.
const membershipRetryInterval = 500 * time.Millisecond

// MembershipChange asks the driver to commit its Command, which changes the state of a follower. The driver may drop
// it; the monitor repeats it.
type MembershipChange struct {
	Partition      int
	Epoch, Session uint64
	Node           string
	// State is ReplicaInSync, ReplicaLagging, or ReplicaLearner for a replica that must copy everything again.
	State topology.ReplicaState
	// Transient marks a removal that must not count against the node; see Follower.isFaulty.
	Transient bool
}

// Command returns the command that makes the change, if its epoch and session are still current.
func (c MembershipChange) Command() fsm.Command {
	if c.State == topology.ReplicaLagging {
		return fsm.MarkLagging{
			Partition: c.Partition, Epoch: c.Epoch, Node: c.Node, LogSession: c.Session, Transient: c.Transient,
		}
	}
	return fsm.MarkReplica{
		Partition: c.Partition, Epoch: c.Epoch, Node: c.Node, Session: c.Session,
		InSync: c.State == topology.ReplicaInSync, Transient: c.Transient,
	}
}

// ask passes a request to the cluster, unless the same one may still be in flight.
func (f *Follower) ask(request Request) {
	g, m := f.group, f.group.monitor
	if request == AskNothing || (request == f.request && m.now() < f.repeatAt) {
		return
	}
	f.request = request
	f.repeatAt = m.now() + membershipRetryInterval

	replica := f.replica()
	change := MembershipChange{Partition: g.partition, Epoch: g.epoch, Node: f.node.id, Session: replica.LogSession()}
	switch request {
	case AskInSync:
		change.State = topology.ReplicaInSync
	case AskLagging:
		change.State = topology.ReplicaLagging
	default:
		change.State = topology.ReplicaLearner
		change.Session = replica.Session
	}
	change.Transient = request != AskInSync && !f.isImpaired() && !f.isFaulty()
	m.env.Request(change)
}

func (f *Follower) isRemovalInFlight() bool {
	return (f.request == AskLagging || f.request == AskLearner) && f.group.monitor.now() < f.repeatAt
}

// needsBlame reports whether a lagging follower was removed for what looked like a short delay, and its node has turned
// out to be faulty. The primary then repeats the removal, so that it counts against the node.
func (f *Follower) needsBlame() bool {
	if f.state != Lagging || f.sample.stage != late || !f.isFaulty() {
		return false
	}
	replica := f.replica()
	return !replica.Missed && !replica.Damaged()
}
