package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestLoopRests: while nothing happens few ticks plan, and each finds what has woken nobody.
func TestLoopRests(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newStage(8, 3)
		s.run(t, func() {
			pass(time.Hour)
			plans := make(map[time.Duration]bool)
			for range restFor / tick {
				pass(tick)
				s.with(func() { plans[s.loop.rest.in.Now] = true })
			}
			if len(plans) > 2 || plans[0] {
				t.Errorf("in a minute of rest the plans were those of %v", plans)
			}
			s.mu.Lock()
			s.leases["u-"+id(2)] = Lease{Ended: true}
			s.mu.Unlock()
			if pass(tick); s.Topology().Node(id(2)).State != topology.NodeDown {
				t.Error("a tick has not found that a lease has ended")
			}
		})
	})
}
