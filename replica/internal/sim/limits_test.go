package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Each node receives more writes than its log has room for. It must keep room for those of the other primaries.
func TestLargeWritesToAllPartitions_DoNotDeadlock(t *testing.T) {
	writeToAllPartitions(t, threeNodes(), 64, 32, 900*ms)
}

// No primary may evict a follower here, so only the order in which they send prevents a deadlock.
func TestLargeWritesToAllPartitions_DoNotDeadlockIfAllReplicasAreNeeded(t *testing.T) {
	o := threeNodes()
	o.nodes = 7
	o.replicationFactor = 7
	o.minInSync = 7
	t.Run("many writes", func(t *testing.T) { writeToAllPartitions(t, o, 64, 32, 900*ms) })
	// A log takes only three of these writes at a time.
	t.Run("largest writes", func(t *testing.T) { writeToAllPartitions(t, o, 14, 6, 2*time.Second) })
}

// writeToAllPartitions writes values of which writesPerSegment fill a segment of the log.
func writeToAllPartitions(t *testing.T, o options, partitions, writesPerSegment int, limit time.Duration) {
	o.partitions = partitions
	o.plainKeys = 512
	o.latency = 2 * ms
	scenario(t, o, func(s *simulation) {
		s.runFor(100 * ms)
		succeeded := 0
		for partition := range o.partitions {
			s.spawn(func(c *client) {
				value := make([]byte, o.segmentBytes/writesPerSegment)
				response := c.mutate(protocol.Mutation{Key: s.keys[s.keyIn(partition)], Value: value})
				if response.Status == protocol.StatusOK {
					succeeded++
				}
			})
		}
		s.await("all writes", limit, func() bool { return succeeded == o.partitions })
	})
}

func TestOnlyFollower_IsJudgedWithoutItsDistance(t *testing.T) {
	o := threeNodes()
	o.replicationFactor = 2
	o.minInSync = 1
	o.latency = 40 * ms
	o.lease = 2 * time.Second
	scenario(t, o, func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.requireUnchanged(20 * time.Second)

		p := s.topology.Partitions[0]
		for _, r := range p.Replicas {
			if r.Node != p.Primary {
				s.machine(r.Node).logDelay = constant(400 * ms)
			}
		}
		s.await("the eviction", 5*time.Second, func() bool { return s.topology.Partitions[0].InSync() == 1 })
	})
}
