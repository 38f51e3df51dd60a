package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func (s *simulation) isFallingBehind() bool {
	return slices.ContainsFunc(s.topology.Partitions, func(p *topology.Partition) bool {
		return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool { return r.FallingBehind })
	})
}

// missWrites restarts n2 after writes that exceed the memory of nodesWithCatchUpLog.
func (s *simulation) missWrites() {
	s.keepRoles = true
	s.crashAndFail(s.machines[2])
	s.writeTimes(100)
	s.runFor(200 * ms)
	s.machines[2].boot()
}

func nodesWithoutCatchUpLog() options {
	o := nodesWithCatchUpLog()
	o.catchUpLogBytes = 0
	return o
}

func TestCopy_SnapshotReplacesBlockedRead(t *testing.T) {
	scenario(t, nodesWithCatchUpLog(), func(s *simulation) {
		s.missWrites()
		disk := &s.machines[0].process.catchUpLog
		disk.stuck = s.now + 20*time.Second
		s.await("the replica to catch up", 15*time.Second, s.isHealthy)
		s.runFor(disk.stuck - s.now)
	})
}

func TestCopy_QueuedSnapshotIsNotFallingBehind(t *testing.T) {
	scenario(t, nodesWithoutCatchUpLog(), func(s *simulation) {
		s.snapshotQueueTime = 14 * time.Second
		s.missWrites()
		load := s.startLoad(s.plainKey(1))
		s.runFor(13 * time.Second)
		if s.isFallingBehind() {
			s.failf("a copy that has not started is falling behind")
		}
		load.stopped = true
		s.snapshotQueueTime = 0
	})
}

func TestCopy_ReportsWastedSnapshots(t *testing.T) {
	scenario(t, nodesWithoutCatchUpLog(), func(s *simulation) {
		s.snapshotTransferTime = 600 * ms
		s.missWrites()
		load := s.startLoad(s.plainKey(1))
		// The rates alone need more than eight seconds.
		s.await("the report", 5*time.Second, s.isFallingBehind)
		if s.snapshots < 3 {
			s.failf("the copy is falling behind during snapshot %d", s.snapshots)
		}
		load.stopped = true
		s.await("the end of the report", 5*time.Second, func() bool { return !s.isFallingBehind() })
		s.snapshotTransferTime = 0
	})
}

func TestCopy_StartsIfTrimsOutpaceProbes(t *testing.T) {
	scenario(t, nodesWithoutCatchUpLog(), func(s *simulation) {
		acks := &s.machines[2].links[0]
		acks.distance = 200 * ms
		s.missWrites()
		load := s.startLoad(s.plainKey(1))
		s.await("a snapshot", 3*time.Second, func() bool { return s.snapshots > 0 })
		load.stopped = true
		acks.distance = 0
	})
}
