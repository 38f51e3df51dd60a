package tableapi

// MachineAction is a subcommand of "clusterkit machine", and the last segment of its HTTP path.
type MachineAction string

// The actions.
const (
	MachineSkip   MachineAction = "skip"
	MachineRepair MachineAction = "repair"
)

// MachineOperation is what an operator asks of a state machine. Its JSON form is the body of the HTTP request.
type MachineOperation struct {
	Action  MachineAction `json:"-"`
	Machine string        `json:"-"`
	// Partition is the ID of the partition of a skip or a repair.
	Partition string `json:"partition,omitempty"`
	// Index is the command to skip. JSON has it as a string, because a float64 would round it.
	Index uint64 `json:"index,string,omitempty"`
	// AcceptLoss allows the skip of a command that may have been acknowledged.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// From is the node whose state a repair copies.
	From string `json:"from,omitempty"`
}

// AlterRequest is the request of POST /tables/{table}/alter. A nil field leaves its option unchanged.
type AlterRequest struct {
	// TTL is a duration such as "90s".
	TTL          *string `json:"ttl,omitempty"`
	PrimaryOnly  *bool   `json:"primary_only,omitempty"`
	WallClockTTL *bool   `json:"wall_clock_ttl,omitempty"`
	ResetFormat  bool    `json:"reset_format,omitempty"`
	Version      *int    `json:"version,omitempty"`
}

// CopyResult is the response of POST /tables/{table}/copy, which copies one page of keys.
type CopyResult struct {
	// Copied counts the keys that the table has got, and Skipped those that it already had.
	Copied  int `json:"copied"`
	Skipped int `json:"skipped"`
	// Cursor selects the next page. It is empty after the last one.
	Cursor string `json:"cursor,omitempty"`
}
