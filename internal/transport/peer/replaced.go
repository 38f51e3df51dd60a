package peer

import "context"

// methodReplaced is unknown to release 0.1.0, which responds with topology.ErrInvalid.
const methodReplaced = "replaced"

// Registration names one period in which a node was active.
type Registration struct {
	// Node is the node's ID.
	Node string `json:"node"`
	// Index is the topology.Node.StateIndex at which it became active.
	Index uint64 `json:"index"`
}

// IsReplaced reports whether the node at addr knows that the registration has ended.
func (c *Client) IsReplaced(ctx context.Context, addr string, r Registration) (bool, error) {
	return c.fetch[bool](ctx, addr, methodReplaced, r)
}
