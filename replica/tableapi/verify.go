package tableapi

// VerifyReport is the progress or the result of POST /verify, which checks all replicas of all tables and
// state machines.
type VerifyReport struct {
	// Done is true in the last report.
	Done bool `json:"done"`
	// Partitions is the number of partitions. Finished counts those whose check has ended, with any outcome.
	Partitions int `json:"partitions"`
	Finished   int `json:"finished"`
	// Bytes is how much all nodes have read. Each replica is read once from disk, and once for the comparison.
	Bytes int64 `json:"bytes"`
	// Findings is sorted by partition. Only the last report has any. If that has none, all data is intact.
	Findings []Finding `json:"findings"`
	// UncomparedMachines has the sorted names of the state machines whose states were not compared, because they have
	// no Checksum method or no running node declares them. Their logs were checked. Only the last report has any.
	UncomparedMachines []string `json:"uncompared_machines,omitempty"`
}

// Finding is a problem that a verification has found.
type Finding struct {
	Kind FindingKind `json:"kind"`
	// Partition is the index of the partition.
	Partition int `json:"partition"`
	// Node is the ID of the replica's node, or "" if the finding is about the whole partition.
	Node string `json:"node,omitempty"`
	// Machine is the name of the state machine, if the finding is about its state.
	Machine string `json:"machine,omitempty"`
	// Detail describes the problem for an operator.
	Detail string `json:"detail"`
	// Repaired means that all replicas were undamaged and equal afterwards.
	Repaired bool `json:"repaired"`
}

// FindingKind classifies a Finding.
type FindingKind string

const (
	// FindingDamaged means that a replica cannot read some of its data. It copies that data from the others.
	FindingDamaged FindingKind = "damaged"
	// FindingOutvoted means that a replica differs from the majority. It copies the range from the others.
	FindingOutvoted FindingKind = "outvoted"
	// FindingMismatch means that the replicas differ and no majority agrees. An operator must act.
	FindingMismatch FindingKind = "mismatch"
	// FindingDiverged means that the state of a state machine differs from that of the majority after the same
	// commands, or from that of the primary if there is no majority. Its Apply is probably not deterministic.
	// An operator must act.
	FindingDiverged FindingKind = "diverged"
	// FindingUnchecked means that a replica could not be read, or that the replicas could not be compared.
	FindingUnchecked FindingKind = "unchecked"
)
