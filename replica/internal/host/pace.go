package host

import (
	"time"

	"github.com/skshohagmiah/clusterkit"
)

const (
	// replayFor is how long a node may have applied changes that no snapshot has, before the
	// partitions write one that have taken more than their share of it. With primaryStretch, and
	// those that are within their shares, a replay takes less than three times as long.
	replayFor = 3 * time.Second
	// The primary waits so many times as long for a snapshot as its first follower, and the others
	// less than followerStretch. Whole numbers would have them meet again and again.
	primaryStretch, followerStretch = 1.9, 1.7
)

// stretch returns how many times as long as need be a node's copy waits for its next snapshot.
// All apply the same changes, and would write theirs at one moment otherwise.
func stretch(p *clusterkit.Partition, node string) float64 {
	if len(p.Replicas) < 2 {
		return 1
	}
	if p.Primary == node {
		return primaryStretch
	}
	before := 0
	for _, r := range p.Replicas {
		if r.Node != p.Primary && r.Node < node {
			before++
		}
	}
	return 1 + (followerStretch-1)*float64(before)/float64(len(p.Replicas)-1)
}

// spend takes note that a replay would take so much longer. The caller holds the lock.
func (p *partition) spend(d time.Duration) {
	if s := p.h.store; s != nil {
		p.spent += d
		s.spent.Add(int64(d))
	}
}

// slow reports whether a snapshot is due for the time that a replay would take. The caller holds
// the partition's lock.
func (s *store) slow(p *partition) bool {
	return float64(s.spent.Load()) > p.stretch*float64(replayFor) &&
		p.spent > replayFor/time.Duration(max(1, s.h.count.Load()))
}
