package tableapi

// TableReport describes the size and the load of a cluster's tables. It is the response of GET /tables.
// It contains no keys and no values. Its slices are never nil.
//
// The figures are sums over the nodes that responded. The nodes in Unreachable contribute nothing.
type TableReport struct {
	// WindowSeconds is the approximate length of the recent period that rates and percentiles cover.
	WindowSeconds float64 `json:"window_seconds"`
	// Tables has the tables in the catalog, sorted by name. That includes those that no node declares.
	Tables []TableStats `json:"tables"`
	// Partitions has every partition, in index order. It is empty in a cluster without tables.
	Partitions []PartitionStats `json:"partitions"`
	// Nodes has the nodes that responded, sorted by ID.
	Nodes []NodeStats `json:"nodes"`
	// Unreachable has the other nodes, sorted by ID.
	Unreachable []MissingNode `json:"unreachable"`
	// Copies has the learners that are catching up and the snapshots of state machines that are on their way, in the
	// order of their partitions.
	Copies []CopyStats `json:"copies"`
}

// TableKind says what a name in the catalog stands for.
type TableKind string

const (
	// KindTable is a table of package replica, which has keys.
	KindTable TableKind = "table"
	// KindStateMachine is a state machine of package statemachine. It has no keys, and its writes are commands.
	KindStateMachine TableKind = "state_machine"
)

// TableStats describes one table or state machine in the whole cluster.
type TableStats struct {
	Name string    `json:"name"`
	Kind TableKind `json:"kind"`
	// Created is the Raft index at which the table was recorded. It distinguishes tables that have had the same name.
	Created uint64 `json:"created"`
	// DeclaredBy has the sorted IDs of the nodes that declare the table, including those that are down.
	DeclaredBy []string `json:"declared_by"`
	// Codec is the name of the encoding of the values.
	Codec string `json:"codec"`
	// TTLSeconds is the default TTL of the keys, or 0 if they do not expire.
	TTLSeconds float64 `json:"ttl_seconds"`
	// PrimaryOnly reports whether the primary acknowledges a write without waiting for the other replicas.
	PrimaryOnly bool `json:"primary_only"`
	// WallClockTTL reports whether TTLs are wall-clock deadlines.
	WallClockTTL bool `json:"wall_clock_ttl"`
	// Restoring means that an unfinished restore is to replace the table. The figures are those of the current table.
	Restoring bool `json:"restoring,omitempty"`
	// Keys and Bytes are estimates that count each key once, not once per replica. Bytes is the size of the
	// keys and the encoded values before compression. For a state machine, it is the size of the primaries'
	// directories.
	Keys  int64 `json:"keys"`
	Bytes int64 `json:"bytes"`
	// SizeOutdated means that a node has not finished estimating, so Keys and Bytes lack some partitions, or the
	// writes of more than the last five seconds. That happens on a busy node with much data.
	SizeOutdated bool `json:"size_outdated,omitempty"`
	// LogBytes estimates the size of the commands that a state machine's primaries keep in their logs.
	LogBytes int64 `json:"log_bytes,omitempty"`
	// Watchers is the number of watch requests that wait for a change. A prefix watch has one for each
	// partition that it covers.
	Watchers int64 `json:"watchers"`
	// RequestsPerSecond is the sum of ReadsPerSecond and WritesPerSecond. It excludes watches.
	RequestsPerSecond float64 `json:"requests_per_second"`
	ReadsPerSecond    float64 `json:"reads_per_second"`
	WritesPerSecond   float64 `json:"writes_per_second"`
	// ErrorsPerSecond is the rate of the requests that a node could not serve. A missing key, a failed
	// condition and a conflict are not errors.
	ErrorsPerSecond float64 `json:"errors_per_second"`
	// P99Seconds is the 99th percentile of the time that nodes take to respond, or 0 without requests.
	P99Seconds float64 `json:"p99_seconds"`
	// Reconcile is nil unless a node that has responded has a Reconcile function for the table.
	Reconcile *ReconcileBacklog `json:"reconcile,omitempty"`
}

// ReconcileBacklog describes the keys of a table that are due for a Reconcile call, and wait for a worker. It omits
// those that wait for a timer.
type ReconcileBacklog struct {
	// QueuedKeys is the sum over the nodes. It is an estimate if a node has more than about 30,000.
	QueuedKeys int64 `json:"queued_keys"`
	// OldestWaitSeconds is how long the oldest of those keys has waited, on any node. It is 0 if no key is queued.
	OldestWaitSeconds float64 `json:"oldest_wait_seconds"`
}

// TableDescription is the response of GET /tables/{table}. Its slices and maps, except those of a state
// machine, are never nil.
type TableDescription struct {
	TableStats
	// Type maps each recorded position in a value, such as "value.Items[].Price", to its kind, such as "int64".
	// It is empty if the type is unknown.
	Type map[string]string `json:"type"`
	// Differences says, by node ID, how the declarations of the running nodes differ from the record.
	// The differences are harmless, and the recorded options apply.
	Differences map[string][]string `json:"differences"`
	// Unreachable has the nodes whose figures and differences are missing, sorted by ID.
	Unreachable []MissingNode `json:"unreachable"`
	// Version is a state machine's version in force. SupportedVersions has the highest one that each node in DeclaredBy
	// supports, by node ID. Both are zero for a table.
	Version           int            `json:"version,omitempty"`
	SupportedVersions map[string]int `json:"supported_versions,omitempty"`
	// Replicas has the replicas of a state machine, sorted by partition and node. It is nil for a table.
	Replicas []MachineReplica `json:"replicas,omitempty"`
}

// MachineReplica describes a state machine in one partition on one node. The indexes of commands need 63 bits, which
// a number of JavaScript does not have, so their JSON form is a string.
type MachineReplica struct {
	// Partition is the index of the partition, and Node is the ID of the node.
	Partition int    `json:"partition"`
	Node      string `json:"node"`
	Primary   bool   `json:"primary"`
	// Phase is "applying" in the usual case, and otherwise "waiting", "copying", "opening", "migrating", "stopped"
	// or "undeclared".
	Phase string `json:"phase"`
	// Applied is the index of the last command, and Synced that of the last one that the directory is known to keep
	// through a power failure. Indexes increase, but not by one, so their difference is no count of commands.
	Applied uint64 `json:"applied,string"`
	Synced  uint64 `json:"synced,string"`
	// LagSeconds is how long the oldest unapplied command has been on the node.
	LagSeconds float64 `json:"lag_seconds"`
	// Bytes is the size of the directory, as of a few seconds ago. LogBytes estimates the size of the log.
	Bytes    int64 `json:"bytes"`
	LogBytes int64 `json:"log_bytes"`
	// Copy is the progress of a snapshot that the replica receives, or nil.
	Copy *CopyStats `json:"copy,omitempty"`
	// Problem is why the replica has stopped, or why its last copy has failed. It may contain the application's
	// secrets, so the HTTP API shows it only to an operator.
	Problem string `json:"problem,omitempty"`
	// FailedCommand is the index of the command that the replica cannot apply, or 0.
	FailedCommand uint64 `json:"failed_command,omitempty,string"`
}

// PartitionStats describes the part of all tables that is in one partition.
type PartitionStats struct {
	ID    string `json:"id"`
	Index int    `json:"index"`
	// Keys and Bytes are estimates, as in TableStats.
	Keys  int64 `json:"keys"`
	Bytes int64 `json:"bytes"`
}

// CopyStats describes the progress of one learner, as its primary measures it. With a Machine, it describes the
// snapshot of a state machine, as its receiver measures it.
type CopyStats struct {
	// Partition is the ID of the partition, and Node is the ID of the learner's node.
	Partition string `json:"partition"`
	Node      string `json:"node"`
	// Machine is the name of the state machine, and Bytes is the size of its snapshot. Both are zero for the tables.
	Machine string `json:"machine,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	// BytesLeft estimates the data and the log that the learner still needs.
	BytesLeft int64 `json:"bytes_left"`
	// BytesPerSecond is the recent rate of the copy.
	BytesPerSecond float64 `json:"bytes_per_second"`
	// SecondsLeft estimates the time until the learner has caught up. It is -1 if there is no estimate.
	SecondsLeft float64 `json:"seconds_left"`
	// FallingBehind reports whether the copy is slower than the partition's writes.
	FallingBehind bool `json:"falling_behind"`
}

// NodeStats describes the storage and the replication of one node.
type NodeStats struct {
	ID string `json:"id"`
	// FsyncP99Seconds is the 99th percentile of the duration of a durable write to the log, or 0 without writes.
	FsyncP99Seconds float64 `json:"fsync_p99_seconds"`
	// ReplicationLagSeconds is the longest current wait of a primary on this node for an in-sync replica.
	ReplicationLagSeconds float64 `json:"replication_lag_seconds"`
	// DiskBytes is the size of the table files, including those of the partitions that the node only follows.
	DiskBytes int64 `json:"disk_bytes"`
	// DiskFreeBytes is the free space of the file system, or -1 if it is unknown. On a volatile node it is the
	// rest of the memory budget.
	DiskFreeBytes int64 `json:"disk_free_bytes"`
	// Full means that the node refuses writes that add data.
	Full bool `json:"full"`
	// Stalled means that writes have recently waited for a flush or a compaction.
	Stalled bool `json:"stalled"`
	// UntestedPebble describes the storage engine in the node's program, such as "v2.2.0" or "from a fork", and
	// TestedPebble is the version that the node's release of ClusterKit expects. Both are "" unless they differ.
	UntestedPebble string `json:"untested_pebble,omitempty"`
	TestedPebble   string `json:"tested_pebble,omitempty"`
}

// MissingNode names a node whose figures a TableReport lacks.
type MissingNode struct {
	ID string `json:"id"`
	// Error says why the node did not respond.
	Error string `json:"error"`
}

// NewTableReport returns a report without tables.
func NewTableReport() TableReport {
	return TableReport{
		Tables: []TableStats{}, Partitions: []PartitionStats{}, Nodes: []NodeStats{}, Unreachable: []MissingNode{},
		Copies: []CopyStats{},
	}
}
