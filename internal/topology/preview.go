package topology

// Scenario is a hypothetical change to the cluster. It is the input of a dry run of the planner.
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

// PlannedMove is one move in a dry run. Its fields have the same meaning as those of [Move].
type PlannedMove struct {
	Partition string // partition ID
	From, To  string
	RoleOnly  bool
	Reason    MoveReason
}

// Preview is the result of a dry run. It assumes that every copy succeeds.
type Preview struct {
	// Moves lists all moves that the planner would make.
	Moves []PlannedMove
	// Copies counts the moves that copy data, and RoleMoves those that transfer the primary role without a copy.
	// A move that only deletes the replica of a follower is in neither count.
	Copies, RoleMoves int
	// Before and After map the ID of each node that can hold replicas to its load.
	Before, After map[string]Load
	// Violations describes the placement rules that cannot be met. For example, there may be too few nodes for the
	// replication factor, or the zones may conflict with the weights.
	Violations []string
}
