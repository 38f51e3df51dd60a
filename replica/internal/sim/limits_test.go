package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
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

// The writes have the largest size that replica.NodeOptions.LogBytes allows with a MinInSyncReplicas above 2.
func TestLargeWritesToAllPartitions_DoNotKeepTheLogsFullAfterAFailure(t *testing.T) {
	o := threeNodes()
	o.nodes = 9 // Seven nodes recover even without the limit for this setting in hasRoomFor.
	o.replicationFactor = o.nodes
	o.minInSync = o.nodes
	o.partitions = 5 * o.nodes
	o.plainKeys = 512
	o.latency = 2 * ms
	o.segmentBytes = 256 << 10
	logBytes := 2 * o.segmentBytes
	scenario(t, o, func(s *simulation) { crashDuringBurst(s, logBytes/(6*o.nodes)) })
}

// crashDuringBurst restarts a node while each partition has a write in flight, and requires that all recover.
func crashDuringBurst(s *simulation, valueBytes int) {
	s.runFor(100 * ms)
	for partition := range s.partitions {
		s.spawn(func(c *client) {
			c.mutate(protocol.Mutation{Key: s.keys[s.keyIn(partition)], Value: make([]byte, valueBytes)})
		})
	}
	s.runFor(3 * ms)
	s.restart(s.machines[0], time.Second)
	s.runFor(time.Second)
	s.await("all replicas", 10*time.Second, s.isHealthy)
	s.run(func(c *client) {
		for partition := range s.partitions {
			s.requireStatus("a write", c.set(s.keyIn(partition), protocol.NoTTL), protocol.StatusOK)
		}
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
				s.machine(r.Node).logDelay = constant(1200 * ms) // With nothing to compare, only the deadline applies.
			}
		}
		s.await("the eviction", 5*time.Second, func() bool { return s.topology.Partitions[0].InSync() == 1 })
	})
}

// All followers are behind the primary because of their distance. That lag must not hide a slow link.
func TestDistantFollowers_DoNotHideASlowLink(t *testing.T) {
	o := threeNodes()
	o.partitions = 4
	o.plainKeys = 64
	o.replicationFactor = 2
	o.minInSync = 1
	o.latency = 40 * ms
	o.lease = 2 * time.Second
	scenario(t, o, func(s *simulation) {
		// n0 is the primary for n1 in partition 0, and becomes the primary for n2 in partition 2.
		s.transferRole(s.topology.Partitions[2], "n0")
		s.await("the transfer", 5*time.Second, func() bool {
			return s.topology.Partitions[2].Primary == "n0" && s.isHealthy()
		})
		s.startLoad(s.keyIn(0))
		s.startLoad(s.keyIn(2))
		s.runFor(time.Second)
		s.requireUnchanged(20 * time.Second)
		s.machines[2].logDelay = constant(400 * ms)
		s.runFor(5 * time.Second)
		s.await("the last follower to stay", 0, func() bool { return !s.hasNotice(replication.NoticeEvicted, "n2") })
		s.machines[2].logDelay = constant(1200 * ms)
		s.await("the eviction", 5*time.Second, func() bool {
			return s.hasNotice(replication.NoticeEvicted, "n2")
		})
	})
}

// A follower that was slow delays the judgement of the next one only for a short time.
func TestSlowFollower_IsEvictedAfterAnotherOneWasSlow(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.machines[1].logDelay = constant(100 * ms)
		s.runFor(30 * time.Second)
		s.machines[1].logDelay = nil
		s.await("the return", 10*time.Second, func() bool { return s.isInSync("n1") })
		s.machines[2].logDelay = constant(100 * ms)
		s.await("the eviction", 10*time.Second, func() bool { return !s.isInSync("n2") })
	})
}

// The lowest latency of a follower that has always been slow is not its distance.
func TestSlowFollower_IsEvictedIfItWasNeverFast(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.machines[1].logStuck = s.now + 100*ms
		s.runFor(time.Second)
		slow := s.machines[2]
		slow.logDelay = constant(100 * ms)
		slow.crash()
		slow.boot()
		s.await("the eviction", 5*time.Second, func() bool {
			return s.hasNotice(replication.NoticeEvicted, "n2")
		})
	})
}

// loseBetween makes the links between two machines lose a tenth of their packets.
func loseBetween(a, b *machine) {
	a.links[b.index].loss = 0.1
	b.links[a.index].loss = 0.1
}

// lossScenario runs a script on clusters of three and five nodes, under writes to all partitions.
func lossScenario(t *testing.T, script func(*simulation)) {
	for _, nodes := range []int{3, 5} {
		o := threeNodes()
		o.nodes = nodes
		o.partitions = 16
		o.plainKeys = 64
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			scenario(t, o, func(s *simulation) {
				for first := range 8 {
					s.spawn(func(c *client) {
						for i := first; !c.stopping; i += 7 {
							c.set(s.plainKey(i%o.plainKeys), protocol.NoTTL)
							c.sleep(10 * ms)
						}
					})
				}
				script(s)
				for _, m := range s.machines {
					for i := range m.links {
						m.links[i].loss = 0
					}
				}
			})
		})
	}
}

func TestPacketLossOnAllLinks_BlamesNoNode(t *testing.T) {
	lossScenario(t, func(s *simulation) {
		for _, a := range s.machines {
			for _, b := range s.machines {
				loseBetween(a, b)
			}
		}
		// The first node that loses packets looks like a slow one, and may be blamed once.
		s.runFor(10 * time.Second)
		first := len(s.topologies)
		s.runFor(30 * time.Second)
		for _, t := range s.topologies[first:] {
			if marked := laggingNodes(t); len(marked) > 0 {
				s.failf("%s", marked[0])
			}
		}
	})
}

func TestPacketLossOfOneNode_BlamesThatNode(t *testing.T) {
	lossScenario(t, func(s *simulation) {
		for _, m := range s.machines {
			loseBetween(m, s.machines[1])
		}
		s.await("a mark", 10*time.Second, func() bool { return len(laggingNodes(s.topology)) > 0 })
		if marked := laggingNodes(s.topology); len(marked) != 1 || marked[0] != "n1" {
			s.failf("the marked nodes are %v, want n1", marked)
		}
	})
}

// The engine serves nothing while it trims, so one step must discard only a small part of the retained entries.
func TestRetainedEntries_AreTrimmedInSmallSteps(t *testing.T) {
	o := threeNodes()
	o.partitions = 16
	o.plainKeys = 128
	o.retainBytes = 128 << 10
	scenario(t, o, func(s *simulation) {
		s.startWriters(4, s.keysWhere(func(int) bool { return true }))
		previous, largestStep := 0, 0
		for range 1000 {
			s.runFor(ms)
			retained := s.machines[0].process.engine.Status().RetainedBytes
			largestStep = max(largestStep, previous-retained)
			previous = retained
		}
		s.stopping = true
		if largestStep == 0 || largestStep > o.retainBytes/8 {
			s.failf("the largest step discards %d of %d bytes", largestStep, o.retainBytes)
		}
	})
}
