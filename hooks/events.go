package hooks

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Event is one of NodeJoin, NodeRejoin, NodeLeave, RebalanceStart, RebalanceComplete, HealthChange and
// DataLoss. All listeners share an event's slices and maps, so they must not modify them.
type Event any

// DataLoss reports partitions that resumed from replicas that may be missing acknowledged writes. The
// replicas that had every write were lost, or an operator chose not to wait for them.
type DataLoss struct {
	// Partitions lists the IDs of the affected partitions, in index order.
	Partitions []string
}

// NodeJoin reports a new member, or a node that returned under its old name with an empty disk.
type NodeJoin struct{ Node public.Node }

// NodeRejoin reports a node that returned after being down, or that restarted before the cluster noticed.
type NodeRejoin struct {
	Node public.Node
	// Offline is how long the node was down, measured with the Raft leaders' wall clocks. It is 0 if
	// the outage was not observed or its duration is unknown.
	Offline time.Duration
	// PartitionsBefore lists the IDs of the partitions of which the node held a replica just before it
	// returned. It excludes replicas that were reassigned during the outage. The node must copy each
	// partition again, unless no other replica is in sync.
	PartitionsBefore []string
}

// NodeLeave reports that a node is no longer an active member, or that the record of a down node was
// removed.
type NodeLeave struct {
	// Node is the node's record before it left.
	Node public.Node
	// Reason is "crash", "silence", "stopped" or "restarted" for a node that may return. It is
	// "removed" if the node's record was deleted, or if another node has taken its ID.
	Reason string
	// Partitions lists the IDs of the partitions of which the node held a replica.
	Partitions []string
	// Primaries lists the IDs of the partitions of which the node was the primary.
	Primaries []string
}

// RebalanceStart reports that replicas or roles have started to move.
type RebalanceStart struct {
	// Session identifies the rebalance. The matching RebalanceComplete has the same value.
	Session uint64
	// Trigger is the reason for the first move: a topology.MoveReason, such as "heal", "balance" or "load".
	Trigger string
}

// RebalanceComplete reports that the planner has nothing left to move. If the next rebalance started before
// this node saw the end of this one, the event holds the last observed state.
type RebalanceComplete struct {
	// Session and Trigger have the same values as in the matching RebalanceStart.
	Session uint64
	Trigger string
	// Moves counts the moves that started. Copies counts those that transferred data, and Aborted
	// those that were aborted.
	Moves, Copies, Aborted int
	// Duration is measured with the Raft leaders' wall clocks. It is 0 if it is unknown.
	Duration time.Duration
}

// HealthStatus summarizes the health of a cluster.
type HealthStatus string

const (
	// Healthy means that every partition has all its replicas and every node is active or retired.
	Healthy HealthStatus = "healthy"
	// Degraded means that every partition accepts writes, but a replica is missing or damaged, a node is down, or
	// the service has a problem.
	Degraded HealthStatus = "degraded"
	// Critical means that at least one partition refuses writes or has no intact replica.
	Critical HealthStatus = "critical"
)

// Health summarizes the committed state of a cluster.
type Health struct {
	Status HealthStatus
	// Partitions counts the partitions in each state. States with no partitions are omitted.
	Partitions map[topology.PartitionState]int
	// NodesDown counts the nodes that are neither active nor retired. See Topology.RetiredNodes.
	NodesDown int
	// ReplicasInError counts the replicas whose copy has failed, including those that are retrying.
	ReplicasInError int
	// Paused reports whether healing and balancing are paused.
	Paused bool
	// NoQuorum reports that this node holds no lease, because it cannot reach a quorum. Its partition
	// states are then unknown, and the other fields may be stale. A short lease must also have had no
	// renewal for 300 ms. Only ClusterKit.Health sets this field. It is always false in events.
	NoQuorum bool
	// Waiting lists the nodes that offline partitions are waiting for, and the replicas that an
	// operator could promote instead.
	Waiting []topology.OfflineGroup
	// Unreached lists the active nodes that are slow or unreachable, so that primaries cannot replicate to them.
	Unreached []topology.UnreachableNode
	// Disconnected lists the IDs of the active nodes to which this node cannot connect. Only ClusterKit.Health sets it.
	Disconnected []string
	// Impaired lists the active nodes that have reported an impairment.
	Impaired []topology.ImpairedNode
	// BelowMinInSync counts the partitions that have too few in-sync replicas to accept writes to tables.
	BelowMinInSync int
	// DataProblems lists damaged replicas, partitions without an intact replica, and copies that are
	// falling behind. The String method of each gives the next step.
	DataProblems []topology.DataProblem
	// ServiceProblems lists the routes, jobs and state machines that no node serves, and those that keep failing on
	// any node. The String method of each describes it.
	ServiceProblems []topology.ServiceProblem
	// Warnings describes what the cluster cannot do because too many nodes only forward or do not vote.
	Warnings []string
}

// HealthChange reports a change of the health status.
type HealthChange struct{ Before, After Health }

// HealthOf computes the health of a topology. It is a pure function. Its cost is linear in the number
// of partitions: about one millisecond for 65,536.
func HealthOf(t *topology.Topology) Health {
	h := Health{Status: Healthy, Partitions: make(map[topology.PartitionState]int), Paused: t.Pause != nil}
	retired := t.RetiredNodes()
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive && !retired[n.ID] {
			h.NodesDown++
		}
	}
	h.Unreached = t.UnreachableNodes()
	h.Impaired = t.ImpairedNodes()
	h.BelowMinInSync = t.BelowMinInSync()
	h.DataProblems = t.DataProblems()
	h.ServiceProblems = t.ServiceProblems()
	h.Warnings = t.Warnings()
	underReplicated := 0 // counted separately, because the state "moving" can hide a missing replica

	// Count runs of partitions in the same state. One map update per partition would be too slow for
	// 65,536 partitions.
	var runState topology.PartitionState
	runLength := 0
	for _, p := range t.Partitions {
		if p.InSync() < t.Config.ReplicationFactor {
			underReplicated++
		}
		if state := p.State(t.Config.ReplicationFactor); state != runState {
			h.addPartitions(runState, runLength)
			runState = state
			runLength = 0
		}
		runLength++
		for i := range p.Replicas {
			if p.Replicas[i].CopyFailed() {
				h.ReplicasInError++
			}
		}
	}
	h.addPartitions(runState, runLength)
	switch {
	case t.WriteRefusal(t.Partitions...).Count() > 0, h.Partitions[topology.StateUnplaced] > 0 && t.OnlyForwards():
		h.Status = Critical
		h.Waiting = t.OfflinePartitions()
	case len(h.DataProblems) > 0:
		h.Status = Degraded
		if slices.ContainsFunc(t.Partitions, (*topology.Partition).NoIntactReplica) {
			h.Status = Critical
		}
	case h.NodesDown+h.ReplicasInError+underReplicated+len(h.Unreached)+len(h.Impaired)+h.BelowMinInSync > 0,
		len(h.ServiceProblems) > 0:
		h.Status = Degraded
	}
	return h
}

func (h *Health) addPartitions(state topology.PartitionState, n int) {
	if n > 0 {
		h.Partitions[state] += n
	}
}

// Events returns the events that lead from one topology to another, in this order: departures,
// arrivals, rebalances, data loss and health. It is a pure function.
//
// before may be many versions older than after, and the steps in between are merged. For example, a
// node that failed and returned produces only a NodeRejoin. A node that returned and failed again
// produces no event. Events returns nil if before is nil or the cluster was not yet bootstrapped.
func Events(before, after *topology.Topology) []Event {
	if before == nil || !before.Bootstrapped() || !after.Bootstrapped() {
		return nil
	}
	var events []Event
	for _, n := range before.Nodes {
		if reason := leaveReason(n, after.Node(n.ID)); reason != "" {
			events = append(events, newNodeLeave(before, n, reason))
		}
	}
	for _, n := range after.Nodes {
		events = append(events, arrivalEvents(before, after, n)...)
	}
	events = append(events, rebalanceEvents(before.Rebalance, after.Rebalance)...)
	if lost := topology.Losses(before, after); len(lost) > 0 {
		event := DataLoss{}
		for _, p := range lost {
			event.Partitions = append(event.Partitions, p.ID)
		}
		events = append(events, event)
	}
	oldHealth, newHealth := HealthOf(before), HealthOf(after)
	if oldHealth.Status != newHealth.Status {
		events = append(events, HealthChange{Before: oldHealth, After: newHealth})
	}
	return events
}

// leaveReason compares two records with the same node ID, and returns the Reason of the resulting
// NodeLeave. It returns "" if there is no such event. after is nil if the record was deleted.
func leaveReason(before, after *topology.Node) string {
	wasActive := before.State == topology.NodeActive
	switch {
	case after == nil || (wasActive && after.UUID != before.UUID):
		return reasonRemoved
	case after.UUID == before.UUID && wasActive && after.State != topology.NodeActive:
		return string(after.Reason)
	}
	return ""
}

// reasonRemoved is the NodeLeave.Reason of a node whose record was deleted or replaced.
const reasonRemoved = "removed"

// newNodeLeave returns the event for n's departure, with the partitions that n holds in t.
func newNodeLeave(t *topology.Topology, n *topology.Node, reason string) NodeLeave {
	event := NodeLeave{Node: *cloneNode(n.Public()), Reason: reason}
	for _, p := range t.Partitions {
		if p.Replica(n.ID) == nil {
			continue
		}
		event.Partitions = append(event.Partitions, p.ID)
		if p.Primary == n.ID {
			event.Primaries = append(event.Primaries, p.ID)
		}
	}
	return event
}

// arrivalEvents returns the NodeJoin or NodeRejoin, if any, for a node of the later topology. A new
// node that is already down produces a NodeJoin followed by a NodeLeave.
func arrivalEvents(before, after *topology.Topology, n *topology.Node) []Event {
	previous := before.Node(n.ID)
	down := n.State != topology.NodeActive
	switch {
	case previous == nil || previous.UUID != n.UUID:
		events := []Event{NodeJoin{*cloneNode(n.Public())}}
		if down {
			events = append(events, newNodeLeave(after, n, string(n.Reason)))
		}
		return events
	case down || previous.StateIndex == n.StateIndex: // the node is down, or its state is unchanged
		return nil
	}
	event := NodeRejoin{Node: *cloneNode(n.Public())}
	if previous.State == topology.NodeDown && previous.Since > 0 && n.Since > previous.Since {
		event.Offline = time.Duration(n.Since-previous.Since) * time.Millisecond
	}
	for _, p := range before.Partitions {
		if p.Replica(n.ID) != nil {
			event.PartitionsBefore = append(event.PartitionsBefore, p.ID)
		}
	}
	return []Event{event}
}

// rebalanceEvents returns the starts and completions between two rebalance records. A rebalance that
// ran entirely between them produces both events.
func rebalanceEvents(before, after *topology.Rebalance) []Event {
	var events []Event
	if after == nil {
		return nil
	}
	sameSession := before != nil && before.Session == after.Session
	if before != nil && !before.Done && !sameSession {
		// The next rebalance started before this node observed the completion of the previous one.
		events = append(events, newRebalanceComplete(before))
	}
	if !sameSession {
		events = append(events, RebalanceStart{Session: after.Session, Trigger: string(after.Trigger)})
	}
	alreadyReported := sameSession && before.Done
	if after.Done && !alreadyReported {
		events = append(events, newRebalanceComplete(after))
	}
	return events
}

func newRebalanceComplete(r *topology.Rebalance) RebalanceComplete {
	event := RebalanceComplete{
		Session: r.Session, Trigger: string(r.Trigger), Moves: r.Moves, Copies: r.Copies, Aborted: r.Aborted,
	}
	if r.Began > 0 && r.Ended > r.Began {
		event.Duration = time.Duration(r.Ended-r.Began) * time.Millisecond
	}
	return event
}
