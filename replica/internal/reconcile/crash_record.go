package reconcile

import "github.com/skshohagmiah/clusterkit/internal/topology"

// MaxIsolatedAttempts is the number of deaths during isolated calls after which a key is parked.
const MaxIsolatedAttempts = 3

// crashRecord counts the crashes of a suspect. It has the same key, so it is in the same partition.
//
// Suppose that node-1 stores an Open call and starts it. If the next primary finds that call and node-1 has died, it
// adds one to Attempts. If node-1 still runs, the partition has only moved, and the call does not count.
type crashRecord struct {
	// Attempts counts the isolated calls during which the process has died.
	Attempts int `json:"attempts"`
	// Revision is that of the value in the last of these calls, or of the parked value.
	Revision uint64 `json:"revision"`
	Parked   bool   `json:"parked"`
	// Open is the isolated call whose end no node has recorded yet, or nil.
	Open *isolatedCall `json:"open,omitempty"`
}

// isolatedCall names the process that calls the function for a suspect, and the revision of the value.
type isolatedCall struct {
	Node        string `json:"node"`
	Incarnation uint64 `json:"incarnation"`
	Revision    uint64 `json:"revision"`
}

// runsIn reports whether the call belongs to the given process. A nil call belongs to none.
func (c *isolatedCall) runsIn(node string, incarnation uint64) bool {
	return c != nil && c.Node == node && c.Incarnation == incarnation
}

// settle returns the record without its Open call. The call counts unless its process is still active in t.
//
// t must be the topology of the key's primary. A node takes over from a dead primary only in a topology that shows the
// death, so it cannot miss a crash.
func (c crashRecord) settle(t *topology.Topology) crashRecord {
	call := c.Open
	if call == nil {
		return c
	}
	c.Open = nil
	hasSurvived := t.Active(call.Node) && t.Node(call.Node).Incarnation == call.Incarnation
	if !hasSurvived {
		c.Attempts++
		c.Revision = call.Revision
	}
	return c
}

// mustPark reports whether the value with the given revision gets no further call. The record must be settled.
//
// A new value gets further attempts, because it may be the fix. Their number is limited, because the function itself
// may write the key before it crashes.
func (c crashRecord) mustPark(revision uint64) bool {
	if c.Revision == revision {
		return c.Attempts >= MaxIsolatedAttempts
	}
	return c.Attempts >= 2*MaxIsolatedAttempts
}
