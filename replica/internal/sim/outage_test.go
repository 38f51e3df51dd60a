package sim

import (
	"fmt"
	"testing"
	"time"
)

// blockInbound drops the replication traffic to a machine for a while. The machine keeps its lease.
func (s *simulation) blockInbound(to *machine, d time.Duration) {
	for _, from := range s.machines {
		from.cut(to, d)
	}
}

func (s *simulation) hasMarkedNode() bool { return len(laggingNodes(s.topology)) > 0 }

// Each machine in turn is unreachable for over a second.
func TestShortOutages_MarkNoNode(t *testing.T) {
	for _, outage := range []time.Duration{1050 * ms, 1400 * ms} {
		t.Run(fmt.Sprint(outage), func(t *testing.T) {
			lossScenario(t, func(s *simulation) {
				first := len(s.topologies)
				for range 3 {
					for _, m := range s.machines {
						s.blockInbound(m, outage)
						s.runFor(outage)
					}
					s.runFor(2 * time.Second)
				}
				if len(s.topologies) == first {
					s.failf("no replica has left an in-sync set")
				}
				for _, t := range s.topologies[first:] {
					if marked := laggingNodes(t); len(marked) > 0 {
						s.failf("%s", marked[0])
					}
				}
			})
		})
	}
}

func TestLongOutage_EvictsFirstAndMarksLater(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.blockInbound(s.machines[2], 10*time.Second)
		s.await("the eviction", 80*ms, func() bool { return !s.isInSync("n2") })
		s.requireUnchanged(2900 * ms)
		if s.hasMarkedNode() {
			s.failf("the node is marked after an outage of less than 3 s")
		}
		s.await("the mark", 1200*ms, s.hasMarkedNode)
		s.requireUnchanged(4 * time.Second)
	})
}

func TestShortOutage_DoesNotHideASlowDisk(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.blockInbound(s.machines[2], 1200*ms)
		s.machines[2].logDelay = constant(100 * ms)
		s.await("the mark", 6*time.Second, s.hasMarkedNode)
	})
}

// The primary stops timing the follower while it has no lease.
func TestLongOutage_IsMarkedAfterARaftElection(t *testing.T) {
	for _, start := range []time.Duration{time.Second, 2900 * ms} {
		t.Run(fmt.Sprint(start), func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				s.startLoad(s.plainKey(0))
				s.blockInbound(s.machines[2], 15*time.Second)
				s.await("the eviction", 1200*ms, func() bool { return !s.isInSync("n2") })
				s.runFor(start)
				s.noQuorumUntil = s.now + 1200*ms
				s.await("the mark", 6*time.Second, s.hasMarkedNode)
			})
		})
	}
}
