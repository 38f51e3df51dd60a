package access

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
)

// Limits bound what clients hold on one node. clusterkit.ClientLimits documents the fields.
type Limits struct {
	Connections int
	Watches     int
	Bytes       int64
}

// MinBytes is the lowest valid Limits.Bytes. The largest request and its response fit into it together.
const MinBytes = 16 << 20

// bytesPerConnection is the size of the fixed buffers of a connection: the read buffer of a table stream, or the
// two copy buffers of a tunnel.
const bytesPerConnection = 64 << 10

var (
	// defaultLimits let one client run replica.MaxWatches on a single node.
	defaultLimits      = Limits{Connections: 4096, Watches: 250_000, Bytes: 256 << 20}
	defaultTotalLimits = Limits{Connections: 16_384, Watches: 1_000_000, Bytes: 1 << 30}
)

// ErrTooManyConnections means that a node has refused a connection because of a limit.
var ErrTooManyConnections = errors.New("too many connections")

// Validate returns an error if a limit is out of range.
func (l Limits) Validate() error {
	if l.Connections < 0 || l.Watches < 0 {
		return errors.New("a limit is negative: use a positive number, or 0 for the default")
	}
	if l.Bytes != 0 && l.Bytes < MinBytes {
		return fmt.Errorf("the limit Bytes is %d: use at least %d, or 0 for the default", l.Bytes, MinBytes)
	}
	return nil
}

// or replaces the zero fields of l with those of defaults.
func (l Limits) or(defaults Limits) Limits {
	return Limits{
		Connections: cmp.Or(l.Connections, defaults.Connections),
		Watches:     cmp.Or(l.Watches, defaults.Watches),
		Bytes:       cmp.Or(l.Bytes, defaults.Bytes),
	}
}

// withDefaults is like or, but lowers the default number of connections until their fixed buffers fit in Bytes.
func (l Limits) withDefaults(defaults Limits) Limits {
	fitting := l.or(defaults).Bytes / bytesPerConnection
	defaults.Connections = int(min(int64(defaults.Connections), fitting))
	return l.or(defaults)
}

// Resource is something that Limits bound.
type Resource uint8

// The resources, one for each field of Limits.
const (
	Connections Resource = iota
	Watches
	Bytes
	resourceCount
)

func (r Resource) String() string { return [...]string{"connections", "watches", "bytes"}[r] }

// budget counts the resources of one client, or of all clients together. It is safe for concurrent use.
type budget struct {
	limit [resourceCount]int64
	used  [resourceCount]atomic.Int64
}

func (b *budget) setLimits(l Limits) {
	b.limit = [...]int64{Connections: int64(l.Connections), Watches: int64(l.Watches), Bytes: l.Bytes}
}

func (b *budget) hasRoom(r Resource, n int64) bool { return b.used[r].Load()+n <= b.limit[r] }

// reserve adds n to the usage, unless that would exceed the limit.
func (b *budget) reserve(r Resource, n int64) bool {
	for {
		used := b.used[r].Load()
		if used+n > b.limit[r] {
			return false
		}
		if b.used[r].CompareAndSwap(used, used+n) {
			return true
		}
	}
}

// Reserve counts n more units of a resource for the client and for the node. After it succeeds, the caller must
// call Release with the same arguments. The error names the limit that the units would exceed.
func (c *Client) Reserve(r Resource, n int64) error {
	if c == nil {
		return nil
	}
	if !c.own.reserve(r, n) {
		return fmt.Errorf("one client may hold %d %s on a node: use fewer, or raise the role's Limits or "+
			"Security.ClientLimits", c.own.limit[r], r)
	}
	if !c.total.reserve(r, n) {
		c.own.used[r].Add(-n)
		return fmt.Errorf("all clients together may hold %d %s on a node: try again later, or raise "+
			"Security.TotalClientLimits", c.total.limit[r], r)
	}
	return nil
}

// Charge is like Reserve for units that already exist, so it may exceed the limits.
func (c *Client) Charge(r Resource, n int64) {
	if c != nil {
		c.own.used[r].Add(n)
		c.total.used[r].Add(n)
	}
}

// Release returns units that Reserve or Charge has counted.
func (c *Client) Release(r Resource, n int64) { c.Charge(r, -n) }

// HasRoom reports whether Reserve would succeed now.
func (c *Client) HasRoom(r Resource, n int64) bool {
	return c == nil || (c.own.hasRoom(r, n) && c.total.hasRoom(r, n))
}

// Limit returns the most units of a resource that the client may hold.
func (c *Client) Limit(r Resource) int64 {
	if c == nil {
		return math.MaxInt64
	}
	return min(c.own.limit[r], c.total.limit[r])
}

// Used returns the units of a resource that the client holds. The client must not be nil.
func (c *Client) Used(r Resource) int64 { return c.own.used[r].Load() }
