package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// An idle loop reuses its cached plan, but each poll still detects a change that sent no wakeup.
func TestLoop_CachesPlanWhenIdle(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		fixture := newLoopFixture(8, 3)
		fixture.run(t, func() {
			advanceClock(time.Hour)
			plans := make(map[time.Duration]bool)
			for range planCacheTTL / pollInterval {
				advanceClock(pollInterval)
				fixture.update(func() { plans[fixture.loop.plans.in.Now] = true })
			}
			if len(plans) > 2 || plans[0] {
				t.Errorf("plans in an idle minute were computed at %v, want at most 2", plans)
			}
			fixture.mu.Lock()
			fixture.leases["u-"+nodeID(2)] = Lease{Expired: true}
			fixture.mu.Unlock()
			advanceClock(pollInterval)
			if fixture.Topology().Node(nodeID(2)).State != topology.NodeDown {
				t.Error("the poll did not detect the expired lease")
			}
		})
	})
}
