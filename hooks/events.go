package hooks

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// HealthStatus summarizes the health of a cluster.
type HealthStatus = public.HealthStatus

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
