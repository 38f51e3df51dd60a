package replica

import (
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// clocks tell the time of partitions that this node leads: it goes on from that of the
// last change, and stands still while nobody leads.
type clocks struct {
	mu    sync.Mutex
	began map[int]began
}

// began is when this node began to lead a partition.
type began struct {
	epoch uint64
	at    time.Time
	clock uint64
}

// now returns a partition's clock, in milliseconds. Last is that of its last change.
func (c *clocks) now(p *clusterkit.Partition, last uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	b, ok := c.began[p.Index]
	now := b.clock + uint64(time.Since(b.at).Milliseconds()) //#nosec G115 -- time does not go back
	if !ok || b.epoch != p.Epoch || now < last {
		if c.began == nil {
			c.began = make(map[int]began)
		}
		c.began[p.Index] = began{p.Epoch, time.Now(), last}
		return last
	}
	return now
}
