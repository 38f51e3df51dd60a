package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// slightFaults delay no write until the deadline, so only their sum shows them. Each returns its cure.
var slightFaults = map[string]func(*machine) func(){
	"disk": func(m *machine) func() {
		m.logDelay = constant(20 * ms)
		return func() { m.logDelay = nil }
	},
	"far": func(m *machine) func() {
		m.setDistance(30 * ms)
		return func() { m.setDistance(0) }
	},
	"throttled": func(m *machine) func() { return m.keepPausing(30*ms, constant(100*ms)) },
}

// keepPausing pauses a machine once in each period, until the caller calls stop.
func (m *machine) keepPausing(pause time.Duration, period func() time.Duration) (stop func()) {
	stopped := false
	var repeat func()
	repeat = func() {
		if !stopped {
			m.pause(pause)
			m.sim.after(period(), repeat)
		}
	}
	repeat()
	return func() { stopped = true }
}

// clusterOf returns a cluster in which node i is the primary of partition i, and the next two nodes follow it.
func clusterOf(nodes int) options {
	o := threeNodes()
	o.nodes, o.partitions, o.plainKeys = nodes, nodes, 64
	return o
}

// startWritersOf starts one client for each partition, which sleeps for about pause between its writes.
func (s *simulation) startWritersOf(pause time.Duration, partitions ...int) *load {
	l := &load{}
	for _, partition := range partitions {
		key := s.keyIn(partition)
		s.spawn(func(c *client) {
			for !c.stopping && !l.stopped {
				started := c.now
				if c.set(key, protocol.NoTTL).Status == protocol.StatusOK {
					l.latencies = append(l.latencies, c.now-started)
				}
				c.sleep(s.between(pause/2, 3*pause/2))
			}
		})
	}
	return l
}

// hasNoRole returns the condition that none of the nodes is a primary.
func (s *simulation) hasNoRole(nodes ...string) func() bool {
	return func() bool {
		isLed := func(p *topology.Partition) bool { return slices.Contains(nodes, p.Primary) }
		return !slices.ContainsFunc(s.topology.Partitions, isLed)
	}
}

// requireBlameOnly requires that no other nodes were blamed since a topology, and that the minimum was in sync.
func (s *simulation) requireBlameOnly(since *topology.Topology, nodes ...string) {
	for _, t := range s.topologies[slices.Index(s.topologies, since):] {
		for _, p := range t.Partitions {
			isWronged := func(r topology.Replica) bool {
				isBlamed := r.Missed || t.Node(r.Node).Impairment != topology.ImpairmentNone
				return isBlamed && !slices.Contains(nodes, r.Node)
			}
			if slices.ContainsFunc(p.Replicas, isWronged) || p.InSync() < t.MinInSyncReplicas(p) {
				s.failf("p%d blames a healthy node, or is below its minimum: %s", p.Index, describeTopology(t))
			}
		}
	}
}

func TestSlowNode_LeavesUntilItRecovers(t *testing.T) {
	for name, inject := range slightFaults {
		// Of ten nodes, only one of the two primaries that n2 follows takes writes.
		for nodes, written := range map[int][]int{3: {0, 1, 2}, 10: {0, 2}} {
			t.Run(fmt.Sprint(name, "/", nodes), func(t *testing.T) {
				if name == "throttled" {
					written = []int{0, 1, 2} // Most test entries miss the pauses.
				}
				scenario(t, clusterOf(nodes), func(s *simulation) {
					before, l := s.topology, s.startWritersOf(4*ms, written...)
					cure := inject(s.machines[2])
					s.await("the loss of the roles", 12*time.Second, s.hasNoRole("n2"))
					s.runFor(5 * time.Second)
					s.requireFast(l, 3*time.Second, 3*ms)
					cure()
					s.await("the return", 6*time.Second, s.isHealthy)
					s.requireBlameOnly(before, "n2")
				})
			})
		}
	}
}

func TestSlowNode_IsJudgedByRareWritesAndWithoutWrites(t *testing.T) {
	for _, fault := range []string{"disk", "far"} {
		t.Run(fault, func(t *testing.T) {
			scenario(t, clusterOf(3), func(s *simulation) {
				before, l := s.topology, s.startWritersOf(2*time.Second, 0)
				cure := slightFaults[fault](s.machines[2])
				s.await("the loss of the roles", 90*time.Second, s.hasNoRole("n2"))
				l.stopped = true
				s.runFor(10 * time.Second)
				s.requireUnchanged(time.Minute)
				cure()
				s.await("the return", 6*time.Second, s.isHealthy)
				s.requireBlameOnly(before, "n2")

				s.runFor(5 * time.Second)
				syncs := s.logWrites
				if s.runFor(5 * time.Second); s.logWrites != syncs {
					s.failf("the healthy and idle cluster has synced %d times", s.logWrites-syncs)
				}
			})
		})
	}
}

func TestFrozenFollower_ReturnsToAnIdleCluster(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		before := s.topology
		s.machines[2].pause(200 * ms)
		s.run(func(c *client) { c.set(s.plainKey(0), protocol.NoTTL) })
		s.await("the eviction", 0, s.hasState(0, "n2", topology.ReplicaLagging))
		s.await("the return", 500*ms, s.isHealthy)
		s.requireBlameOnly(before)
	})
}

// Both followers of partition 0 are slow, and it needs one of them.
func TestTwoSlowDisks_LoseTheirRolesAndKeepTheMinimum(t *testing.T) {
	for _, written := range [][]int{{0, 1, 2}, {0, 1, 2, 3, 4}} {
		t.Run(fmt.Sprint(len(written), " nodes"), func(t *testing.T) {
			scenario(t, clusterOf(len(written)), func(s *simulation) {
				before := s.topology
				s.startWritersOf(10*ms, written...)
				slightFaults["disk"](s.machines[1])
				slightFaults["disk"](s.machines[2])
				s.await("the loss of the roles", 5*time.Second, s.hasNoRole("n1", "n2"))
				s.runFor(2 * time.Second)
				s.requireUnchanged(10 * time.Second)
				s.requireBlameOnly(before, "n1", "n2")
			})
		})
	}
}

func TestTwoDistantFollowers_LeaveAPartitionOfFive(t *testing.T) {
	o := clusterOf(5)
	o.replicationFactor = 5
	scenario(t, o, func(s *simulation) {
		before, l := s.topology, s.startWritersOf(10*ms, 0, 1)
		defer slightFaults["far"](s.machines[1])()
		defer slightFaults["far"](s.machines[2])()
		s.await("the loss of the roles", 10*time.Second, s.hasNoRole("n1", "n2"))
		s.runFor(time.Second)
		s.requireFast(l, 3*time.Second, 3*ms)
		s.requireBlameOnly(before, "n1", "n2")
	})
}

func TestSharedDelays_BlameNoNode(t *testing.T) {
	for name, inject := range map[string]func(*simulation, *machine){
		"hiccups": func(s *simulation, m *machine) {
			m.logDelay = func() time.Duration {
				if s.chance(0.01) {
					return 30 * ms
				}
				return 0
			}
		},
		"saturated CPUs": func(s *simulation, m *machine) {
			s.after(15*time.Second, m.keepPausing(20*ms, func() time.Duration { return s.between(21*ms, 120*ms) }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, clusterOf(3), func(s *simulation) {
				before := s.topology
				s.startWritersOf(4*ms, 0, 1, 2)
				for _, m := range s.machines {
					inject(s, m)
				}
				s.runFor(15 * time.Second)
				s.requireBlameOnly(before)
			})
		})
	}
}

func TestDistance_WithinTheThresholdIsNotSlow(t *testing.T) {
	for threshold, roundTrip := range map[time.Duration]time.Duration{10 * ms: 5 * ms, 100 * ms: 80 * ms} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			o := clusterOf(3)
			o.slowThreshold = threshold
			scenario(t, o, func(s *simulation) {
				s.machines[1].setDistance(ms)
				s.machines[2].setDistance(roundTrip)
				s.startWritersOf(ms, 0, 1, 2)
				s.requireUnchanged(10 * time.Second)
			})
		})
	}
}

// A failover needs a follower, even if writes do not.
func TestLastFollower_StaysAndReturnsAlthoughItIsSlow(t *testing.T) {
	for _, fault := range []string{"disk", "far"} {
		for _, replicas := range []int{2, 3} {
			t.Run(fmt.Sprint(fault, "/", replicas), func(t *testing.T) {
				o := clusterOf(4)
				o.replicationFactor, o.minInSync = replicas, 1
				scenario(t, o, func(s *simulation) {
					isAlone := func(p *topology.Partition) bool { return p.InSync() == 1 }
					isAtRisk := func(t *topology.Topology) bool { return slices.ContainsFunc(t.Partitions, isAlone) }
					start := len(s.topologies)
					s.startWritersOf(10*ms, 0, 1, 2, 3)
					for _, m := range s.machines[1:replicas] {
						defer slightFaults[fault](m)()
					}
					if s.runFor(5 * time.Second); slices.ContainsFunc(s.topologies[start:], isAtRisk) {
						s.failf("a partition has lost its last follower: %s", describeTopology(s.topology))
					}
					s.machines[1].logStuck = s.now + 1500*ms
					s.runFor(1500 * ms)
					s.await("the return", 10*time.Second, func() bool { return !isAtRisk(s.topology) })
				})
			})
		}
	}
}
