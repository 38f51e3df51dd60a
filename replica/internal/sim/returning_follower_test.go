package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// writeEvery starts a client that pauses after each write of the given size to a partition.
func (s *simulation) writeEvery(pause time.Duration, partition, bytes int) {
	s.spawn(func(c *client) {
		for !c.stopping {
			c.mutate(protocol.Mutation{Key: s.keys[s.keyIn(partition)], Value: make([]byte, bytes)})
			c.sleep(pause)
		}
	})
}

func (m *machine) finishHooks() {
	m.runsHooks = false
	m.process.after(0, func() {
		for partition := range m.sim.partitions {
			m.process.engine.Replication.CopyAllowed(partition)
		}
	})
}

func TestFaultyFollower_ReturnsOnlyOnce(t *testing.T) {
	scenario(t, threePrimaries(), func(s *simulation) {
		s.startPacedWriters(2, 0, 1)
		s.machines[2].logDelay = constant(200 * ms)
		s.runFor(15 * time.Second)
		s.machines[2].logDelay = nil
		healed := s.topology
		s.runFor(8 * time.Second)
		if evictions := s.evictionsSince(healed); evictions > 0 {
			s.failf("the healed node is evicted %d times", evictions)
		}
	})
}

func TestEvictedFollower_KeepsItsRolesWhileItCatchesUp(t *testing.T) {
	o := threePrimaries()
	o.segmentBytes = 256 << 10
	o.retainBytes = 64 << 20
	scenario(t, o, func(s *simulation) {
		m := s.machines[2]
		m.logDelay = constant(4 * ms)
		s.writeEvery(10*ms, 0, 8<<10)
		s.writeEvery(10*ms, 1, 8<<10)
		s.requireUnchanged(time.Second)
		before := s.topology
		m.runsHooks = true
		m.pause(150 * ms)
		s.runFor(15 * time.Second)
		m.finishHooks()
		s.runFor(8 * time.Second)
		s.requireSamePrimaries(before)
	})
}

func TestEvictedFollower_IsMarkedIfItIsCutOffDuringItsHooks(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.writeEvery(10*ms, 0, 1)
		m := s.machines[2]
		m.runsHooks = true
		m.pause(100 * ms)
		s.runFor(time.Second)
		s.blockInbound(m, 10*time.Second)
		s.await("the node to be marked", 8*time.Second, s.hasMarkedNode)
		m.finishHooks()
	})
}

func TestSlowFollower_StaysOutBetweenRareWrites(t *testing.T) {
	for _, delay := range []time.Duration{60 * ms, 700 * ms} {
		scenario(t, threeNodes(), func(s *simulation) {
			s.writeEvery(3*time.Second, 0, 1)
			s.machines[2].logDelay = constant(delay)
			before := s.topology
			s.runFor(time.Minute)
			if evictions := s.evictionsSince(before); evictions > 3 || s.isHealthy() {
				s.failf("a disk with a delay of %v is evicted %d times", delay, evictions)
			}
			s.machines[2].logDelay = nil
			s.await("the follower to return", 6*time.Second, s.isHealthy)
		})
	}
}

func TestSlowPrimary_IsNoticedWithRareWrites(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.writeEvery(time.Second, 0, 1)
		m := s.machines[0]
		m.logDelay = constant(100 * ms)
		s.await("the role to move", 10*time.Second, func() bool { return s.topology.Partitions[0].Primary != m.id })
		m.logDelay = nil
	})
}
