package clusterkit

import (
	raftstate "github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Scenario is a hypothetical change to the cluster. See [Admin.Plan].
type Scenario struct {
	// Add lists the nodes that would join. Only ID, Zone, Weight and ForwardOnly are used.
	Add []Node
	// Remove lists the IDs of the nodes that would leave.
	Remove []string
	// Weights maps node IDs to their new weights.
	Weights map[string]int
	// ReplicationFactor is the new replication factor, or 0 to keep the current one.
	ReplicationFactor int
}

// Preview is the result of [Admin.Plan]. It assumes that every copy succeeds.
type Preview struct {
	// Moves lists all moves that the planner would make.
	Moves []PlannedMove
	// Copies counts the moves that copy data, and RoleMoves those that transfer the primary role without a copy.
	// A move that only deletes the replica of a follower is in neither count.
	Copies, RoleMoves int
	// Before and After map the ID of each node that can hold replicas to its load.
	Before, After map[string]topology.Load
	// Violations describes the placement rules that cannot be met. For example, there may be too few nodes for the
	// replication factor, or the zones may conflict with the weights.
	Violations []string
}

// PlannedMove is one move of a [Preview]. Its fields have the same meaning as those of [Move].
type PlannedMove struct {
	Partition string // the partition's ID
	From, To  string
	RoleOnly  bool
	Reason    topology.MoveReason
}

// StopCheck is the result of [Admin.SafeToStop].
type StopCheck struct {
	// Node is the node's ID.
	Node string
	// Safe is true if Reasons is empty.
	Safe bool
	// Reasons explains why stopping the node is unsafe. It names at most 20 partitions, and then counts the rest.
	Reasons []string
}

// Plan is a dry run. It returns the moves that the planner would make after the given change.
func (a Admin) Plan(change Scenario) (Preview, error) {
	preview, err := a.operator.Preview(raftstate.Scenario{
		Add: convertEach(change.Add, func(n Node) raftstate.Node {
			return raftstate.Node{ID: n.ID, Zone: n.Zone, Weight: n.Weight, ForwardOnly: n.ForwardOnly}
		}),
		Remove: change.Remove, Weights: change.Weights, ReplicationFactor: change.ReplicationFactor,
	})
	return Preview{
		Moves:  convertEach(preview.Moves, func(m raftstate.PlannedMove) PlannedMove { return PlannedMove(m) }),
		Copies: preview.Copies, RoleMoves: preview.RoleMoves,
		Before: preview.Before, After: preview.After, Violations: preview.Violations,
	}, err
}

// SafeToStop reports whether every partition and the Raft quorum would stay available if the node
// stopped now. A partition with tables must also keep accepting writes. SafeToStop treats nodes that
// have announced a restart as down.
//
// The result reserves nothing, so two nodes can both be reported safe although only one may stop.
// Use ClusterKit.PrepareRestart to check and reserve atomically.
func (a Admin) SafeToStop(nodeID string) StopCheck {
	return StopCheck(a.operator.SafeToStop(nodeID))
}
