package fsm

// RaftStatus is a node's view of Raft, for display and monitoring.
type RaftStatus struct {
	// State is "leader", "follower", "candidate", "shutdown" or "starting".
	State string `json:"state"`
	Term  uint64 `json:"term"`
	// LeaderUUID and LeaderAddr identify the leader. They are empty while no leader is known.
	LeaderUUID string `json:"-"`
	LeaderAddr string `json:"leader_raft_addr"`
	// Normally LastLogIndex >= CommitIndex >= AppliedIndex. The values are not read atomically, so a sample can
	// violate this order.
	LastLogIndex  uint64 `json:"last_log_index"`
	CommitIndex   uint64 `json:"commit_index"`
	AppliedIndex  uint64 `json:"applied_index"`
	SnapshotIndex uint64 `json:"snapshot_index"`
	// LastContact is the number of seconds since the last message from the leader. It is 0 on the leader, and
	// negative if the node has never had contact with a leader.
	LastContact float64 `json:"last_contact_seconds"`
	// Voters lists the UUIDs in the latest Raft configuration, which may not be committed yet. NonVoters lists the
	// other nodes that receive the log.
	Voters    []string `json:"-"`
	NonVoters []string `json:"-"`
}

// HookStats describes the calls to the application's hooks. The counters start at 0 when the node starts.
type HookStats struct {
	Calls    uint64 `json:"calls"`
	Failures uint64 `json:"failures"` // includes panics
	Panics   uint64 `json:"panics"`
	// Running is the number of hooks that are running now.
	Running int `json:"running"`
	// Waiting is the number of partitions with an undelivered assignment. They wait for a free slot or for a retry.
	Waiting int `json:"waiting"`
	// Retries counts the calls that repeat an earlier call for the same assignment.
	Retries uint64 `json:"retries"`
	// Abandoned counts the copies that failed, and left the replica out until its next turn.
	Abandoned uint64 `json:"abandoned"`
	// Oldest is the age in seconds of the oldest undelivered assignment, or 0 if there is none. An assignment is
	// undelivered until its hook returns.
	Oldest float64 `json:"oldest_seconds"`
	// Unfinished lists the first few partitions whose hooks have failed or are running: the failed ones first, and
	// otherwise the oldest.
	Unfinished []UnfinishedHook `json:"unfinished,omitempty"`
	// Store has the counters of package store, or is nil.
	Store map[string]uint64 `json:"store,omitempty"`
}

// UnfinishedHook describes the calls for one partition. It has no error text, because anyone may read it.
type UnfinishedHook struct {
	Partition string  `json:"partition"`
	Role      string  `json:"role"`
	Attempts  int     `json:"attempts"` // for this role, including a running one
	Running   bool    `json:"running"`
	Failed    bool    `json:"failed"`  // since the last success
	Seconds   float64 `json:"seconds"` // the age of the undelivered assignment
}
