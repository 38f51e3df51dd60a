package membership

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// ShutdownAction is the result of Shutdown.Next.
type ShutdownAction uint8

const (
	// shutdownNotStarted is the zero value. Next never returns it.
	shutdownNotStarted ShutdownAction = iota
	// ShutdownAnnounce means that the node commits an announcement that it is about to stop.
	ShutdownAnnounce
	// ShutdownHandOver means that the node keeps serving until its Handover ends or the caller's time is up.
	ShutdownHandOver
	// ShutdownAwaitWithdrawal means that the node cancels its remaining jobs, and waits for load balancers to notice
	// that it is not ready.
	ShutdownAwaitWithdrawal
	// ShutdownEndWork means that the node closes its admission, and ends its requests, jobs and locks. It still has
	// its lease, which they need.
	ShutdownEndWork
	// ShutdownReleaseLease means that the node releases its lease, and so stops acting as a primary.
	ShutdownReleaseLease
	// ShutdownStopHooks means that the node cancels the application's hooks and waits for them.
	ShutdownStopHooks
	// ShutdownReportDown means that the node asks the leader to mark it as down, which triggers failover.
	// The node has always released its lease before this action.
	ShutdownReportDown
	// ShutdownDone means that the node can close its ports.
	ShutdownDone
)

// ShutdownObservation is the input of Shutdown.Next.
type ShutdownObservation struct {
	// HasPeers is true unless Peers.Running is empty.
	HasPeers bool
	// Announced is true if the ShutdownAnnounce action succeeded.
	Announced bool
}

// Shutdown orders the steps of a graceful stop. A node without peers skips the steps that involve
// the cluster, and keeps its lease while its hooks finish. The zero value is ready to use.
type Shutdown struct {
	previous     ShutdownAction
	hadPeers     bool // whether the node had peers when the shutdown began
	hooksStopped bool
}

// Next returns the next action. The caller finishes each action before it calls Next again.
func (s *Shutdown) Next(o ShutdownObservation) ShutdownAction {
	next := ShutdownDone
	switch s.previous {
	case shutdownNotStarted:
		s.hadPeers = o.HasPeers
		next = ShutdownAwaitWithdrawal
		if o.HasPeers {
			next = ShutdownAnnounce
		}
	case ShutdownAnnounce:
		next = ShutdownAwaitWithdrawal
		if o.Announced {
			next = ShutdownHandOver
		}
	case ShutdownHandOver:
		next = ShutdownAwaitWithdrawal
	case ShutdownAwaitWithdrawal:
		next = ShutdownEndWork
	case ShutdownEndWork:
		next = ShutdownStopHooks
		if s.hadPeers {
			next = ShutdownReleaseLease
		}
	case ShutdownReleaseLease:
		next = ShutdownStopHooks
		if s.hooksStopped {
			next = ShutdownReportDown
		}
	case ShutdownStopHooks:
		s.hooksStopped = true
		// A peer may have joined since the shutdown began, so the node may still hold its lease.
		if o.HasPeers {
			next = ShutdownReleaseLease
		}
	}
	s.previous = next
	return next
}

// NeedsHandover reports whether a stopping node still has something that another node could take
// over: a primary role, data that a learner is copying, the Raft leadership or a Raft vote.
// voters lists the UUIDs of the Raft voters.
func NeedsHandover(t *topology.Topology, self *topology.Node, voters []string, isLeader bool) bool {
	record := t.Node(self.ID)
	if record == nil {
		return false
	}
	if record.RestartTTL == 0 {
		return true // The node has not applied its own announcement yet.
	}
	if _, beingCopied := CountSoleReplicas(t, self.ID); beingCopied > 0 {
		return true
	}
	if CountTransferablePrimaries(t, self.ID) > 0 {
		return true
	}
	if !slices.Contains(voters, self.UUID) {
		return false
	}
	if t.ResignsToStop(record) {
		return true
	}
	// Any node that can vote can take over the leadership, but only one without a vote can take over a vote.
	return slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool {
		return n.ID != self.ID && n.CanVote() && (isLeader || !slices.Contains(voters, n.UUID))
	})
}

// CountSoleReplicas counts the partitions whose primary is the node and that have no other replica to
// serve them if it stops. beingCopied counts those of them that have a learner or a lagging replica on
// a node that can become the primary.
func CountSoleReplicas(t *topology.Topology, nodeID string) (total, beingCopied int) {
	for _, p := range t.Partitions {
		if p.Primary != nodeID {
			continue
		}
		need := t.Needs(p, nodeID, topology.AbsenceStop)
		if need == topology.NeedNone || need == topology.NeedWrites {
			continue
		}
		total++
		if slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
			return r.IsExpectedBack() && t.Node(r.Node).CanBecomePrimary()
		}) {
			beingCopied++
		}
	}
	return total, beingCopied
}

// CountTransferablePrimaries counts the node's primary roles that another in-sync replica could take over.
func CountTransferablePrimaries(t *topology.Topology, nodeID string) int {
	return topology.CountFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.Primary == nodeID && isTransferable(t, p)
	})
}

// isTransferable reports whether another in-sync replica could take over the primary role of p.
func isTransferable(t *topology.Topology, p *topology.Partition) bool {
	return slices.ContainsFunc(t.Sources(p, p.Primary), (*topology.Node).CanBecomePrimary)
}
