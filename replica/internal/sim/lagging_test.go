package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
)

// setDistance adds a round-trip time to all links of a machine.
func (m *machine) setDistance(roundTrip time.Duration) {
	for _, other := range m.sim.machines {
		m.links[other.index].distance = roundTrip / 2
		other.links[m.index].distance = roundTrip / 2
	}
}

// hasState returns the condition that the node has a replica of the partition in the given state.
func (s *simulation) hasState(partition int, node string, state topology.ReplicaState) func() bool {
	return func() bool {
		r := s.topology.Partitions[partition].Replica(node)
		return r != nil && r.State == state
	}
}

// withFarNode runs a script while partition 0 takes writes, and n2 is 80 ms away and has been lagging for a while.
// The hooks of n2 never return, so the script fails if n2 needs them.
func withFarNode(t *testing.T, o options, script func(*simulation, *load)) {
	t.Helper()
	scenario(t, o, func(s *simulation) {
		far := s.machines[2]
		l := s.startLoad(s.keyIn(0))
		far.runsHooks = true
		far.setDistance(80 * ms)
		s.runFor(5 * time.Second)
		s.await("the eviction", 0, s.hasState(0, far.id, topology.ReplicaLagging))
		script(s, l)
		far.setDistance(0)
	})
}

func TestLaggingReplica_ReturnsWithoutHooks(t *testing.T) {
	withFarNode(t, threeNodes(), func(s *simulation, l *load) {
		s.requireFast(l, time.Second, 3*ms)
		s.machines[2].setDistance(0)
		s.await("the return", 8*time.Second, s.isHealthy)
	})
}

func TestLaggingReplica_TakesPartInASplit(t *testing.T) {
	withFarNode(t, threeNodes(), func(s *simulation, _ *load) {
		if !s.split() {
			s.failf("the split is refused")
		}
		s.await("the split", 200*ms, func() bool { return len(s.topology.Partitions) == 2 })
		s.machines[2].setDistance(0)
		s.await("the return", 8*time.Second, s.isHealthy)
		if s.snapshots > 0 {
			s.failf("the lagging replica has needed %d snapshots", s.snapshots)
		}
	})
}

func TestLaggingReplica_DelaysASplitUntilItHasTheLog(t *testing.T) {
	withFarNode(t, threeNodes(), func(s *simulation, _ *load) {
		s.machines[0].cut(s.machines[2], 800*ms)
		s.runFor(200 * ms)
		s.split()
		s.runFor(500 * ms)
		if s.topology.Splitting == nil {
			s.failf("the split has not waited: %s", describeTopology(s.topology))
		}
		s.await("the split", time.Second, func() bool { return len(s.topology.Partitions) == 2 })
	})
}

func TestLaggingReplica_TakesPartInComparisons(t *testing.T) {
	withFarNode(t, threeNodes(), func(s *simulation, _ *load) {
		s.keepComparing(200 * ms)
		s.runFor(2 * time.Second)
		if s.verdicts[compare.VerdictEqual] < 5 || s.verdicts[compare.VerdictNone] > 0 {
			s.failf("the verdicts are %v, want only VerdictEqual", s.verdicts)
		}
	})
}

// Node n0 finds n2 slow in partition 0. It then becomes the primary of partition 3, of which n2 has no replica.
func TestFarNode_BecomesInSyncAsTheTargetOfAMove(t *testing.T) {
	for name, source := range map[string]string{"from a follower": "n1", "from the primary": "n0"} {
		t.Run(name, func(t *testing.T) {
			o := threeNodes()
			o.nodes, o.partitions, o.plainKeys = 4, 4, 32
			withFarNode(t, o, func(s *simulation, _ *load) {
				s.machines[2].runsHooks = false
				s.startLoad(s.keyIn(3))
				s.transferRole(s.topology.Partitions[3], "n0")
				s.runFor(time.Second)
				s.moveReplica(s.topology.Partitions[3], source, "n2")
				s.await("the end of the move", 2*time.Second, func() bool {
					return s.topology.Partitions[3].Replica(source) == nil
				})
			})
		})
	}
}

func TestLaggingReplica_ReturnsBeforeAnotherNodeGoes(t *testing.T) {
	for name, command := range map[string]fsm.Command{
		"stop":                        fsm.ExpectRestart{Node: "n1", TTL: time.Minute},
		"drain without a replacement": fsm.SetIntent{Node: "n1", Intent: topology.IntentDrain},
	} {
		t.Run(name, func(t *testing.T) {
			withFarNode(t, threeNodes(), func(s *simulation, _ *load) {
				s.commit(command)
				s.await("the return", 500*ms, s.hasState(0, "n2", topology.ReplicaInSync))
				s.requireUnchanged(2 * time.Second)
				s.commit(fsm.ExpectRestart{Node: "n1"})
				s.commit(fsm.SetIntent{Node: "n1"})
				s.await("the eviction", 500*ms, s.hasState(0, "n2", topology.ReplicaLagging))
			})
		})
	}
}

func TestLearnerOnAFarNode_BecomesLaggingAfterItsCopy(t *testing.T) {
	withFarNode(t, threeNodes(), func(s *simulation, l *load) {
		p := s.topology.Partitions[0]
		s.machines[2].runsHooks = false
		s.commit(fsm.MarkReplica{Epoch: p.Epoch, Node: "n2", Session: p.Replica("n2").Session})
		s.requireFast(l, time.Second, 3*ms)
		s.await("the end of the copy", 0, s.hasState(0, "n2", topology.ReplicaLagging))
	})
}

// Only a learner is subject to CopyTimeout, after which the planner replaces it.
func TestLaggingReplica_BecomesALearnerWhenItStalls(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		l := s.startLoad(s.plainKey(0))
		s.machines[0].cut(s.machines[2], 66*time.Second)
		s.runFor(time.Second)
		l.stopped = true
		s.runFor(58 * time.Second)
		s.await("the eviction", 0, s.hasState(0, "n2", topology.ReplicaLagging))
		s.await("the new copy", 6*time.Second, s.hasState(0, "n2", topology.ReplicaLearner))
	})
}

func TestPausingFollower_IsInSyncMostOfTheTime(t *testing.T) {
	for _, pause := range []time.Duration{60 * ms, 90 * ms, 300 * ms} {
		t.Run(pause.String(), func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				s.startLoad(s.plainKey(0))
				var samples, lagging int
				for end := s.now + 15*time.Second; s.now < end; {
					s.machines[2].pause(pause)
					for next := s.now + pause*100/6; s.now < next; samples++ { // It pauses 6 % of the time.
						s.runFor(5 * ms)
						if !s.isInSync("n2") {
							lagging++
						}
					}
				}
				t.Logf("out of the in-sync set for %d %% of the time", 100*lagging/samples)
				if lagging == 0 || lagging > samples/5 {
					s.failf("n2 is out in %d of %d samples, want some, and at most a fifth", lagging, samples)
				}
			})
		})
	}
}

func TestSlowThreshold_HoldsAboveOneSecond(t *testing.T) {
	o := threeNodes()
	o.slowThreshold = 3 * time.Second
	t.Run("cut link", func(t *testing.T) {
		scenario(t, o, func(s *simulation) {
			s.startLoad(s.plainKey(0))
			s.machines[0].cut(s.machines[2], 4*time.Second)
			s.requireUnchanged(2900 * ms)
			s.await("the eviction", 300*ms, s.hasState(0, "n2", topology.ReplicaLagging))
		})
	})
	t.Run("long round trip", func(t *testing.T) {
		scenario(t, o, func(s *simulation) {
			s.startLoad(s.plainKey(0))
			s.machines[2].setDistance(1200 * ms)
			s.requireUnchanged(5 * time.Second)
			s.machines[2].setDistance(0)
		})
	})
}
