package strangers

import (
	"maps"
	"sync"
)

// Refusal is a kind of refused connection.
type Refusal struct {
	// Port is the field that names the address at which it came, as RaftAddr.
	Port string
	// Reason is one of those below.
	Reason string
}

// The reasons for which connections are refused.
const (
	Refused = "refused" // who is there may not be, or has proved nothing
	Full    = "full"    // strangers fill their places, and it was silent for longest
	Files   = "files"   // the process may open no more files
	Unread  = "unread"  // it took nothing of a large answer for which others had to wait
)

// refusals counts those of the whole process, a store's beside the node's.
var refusals = struct {
	mu sync.Mutex
	of map[Refusal]uint64
}{of: make(map[Refusal]uint64)}

// announce has Refusals name a port before it has refused anybody: rates begin at zero.
func announce(port string) {
	refusals.mu.Lock()
	defer refusals.mu.Unlock()
	for _, reason := range []string{Refused, Full, Files, Unread} {
		refusals.of[Refusal{port, reason}] += 0
	}
}

// Refusals returns how many connections this process has refused.
func Refusals() map[Refusal]uint64 {
	refusals.mu.Lock()
	defer refusals.mu.Unlock()
	return maps.Clone(refusals.of)
}

// Refuse counts the connection as refused, for a reason of this package. Whoever calls it
// closes it. It does nothing on nil.
func (c *Conn) Refuse(reason string) {
	if c == nil {
		return
	}
	refusals.mu.Lock()
	defer refusals.mu.Unlock()
	refusals.of[Refusal{c.room.name, reason}]++
}

// Warn has the log say something of the connection, unless it has said enough of the port
// lately: who floods a port must not flood the log.
func (c *Conn) Warn(what, reason string) {
	if suppressed, ok := c.room.say(); ok {
		c.room.logger.Warn(what, "remote", c.RemoteAddr().String(), "reason", reason, "suppressed", suppressed)
	}
}
