package machine

import (
	"errors"
	"fmt"
)

// errNoRoom means that the node's disk cannot spare the space for a copy of a state.
var errNoRoom = errors.New("the disk has no room")

// checkRoom returns errNoRoom, with the numbers, unless the disk can take that many more bytes. It reserves nothing.
// The caller must not hold replica.mu.
func (r *replica) checkRoom(bytes int64) error {
	spare := max(r.manager.server.Storage().SpareBytes(), 0)
	if bytes <= spare || r.manager.config.Options.Volatile {
		return nil
	}
	return fmt.Errorf("%w for %d bytes, and can spare %d: free some space", errNoRoom, bytes, spare)
}
