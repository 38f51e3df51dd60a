package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// threePrimaries returns a cluster in which node i is the primary of partition i.
func threePrimaries() options {
	o := threeNodes()
	o.partitions = 3
	o.plainKeys = 32
	return o
}

// startPacedWriters starts clients that write to the given partitions in turn.
func (s *simulation) startPacedWriters(writers int, partitions ...int) *load {
	l := &load{}
	for first := range writers {
		s.spawn(func(c *client) {
			for i := first; !c.stopping; i++ {
				started := c.now
				if c.set(s.keyIn(partitions[i%len(partitions)]), protocol.NoTTL).Status == protocol.StatusOK {
					l.latencies = append(l.latencies, c.now-started)
				}
				c.sleep(time.Duration(writers) * s.between(5*ms, 10*ms))
			}
		})
	}
	return l
}

// evictionsSince counts how often a replica has left an in-sync set after the given version of the topology.
func (s *simulation) evictionsSince(first *topology.Topology) (count int) {
	for i := slices.Index(s.topologies, first) + 1; i < len(s.topologies); i++ {
		for k, p := range s.topologies[i].Partitions {
			count += max(s.topologies[i-1].Partitions[k].InSync()-p.InSync(), 0)
		}
	}
	return count
}

func (s *simulation) requireSamePrimaries(before *topology.Topology) {
	for i, p := range s.topology.Partitions {
		if p.Epoch != before.Partitions[i].Epoch {
			s.failf("a primary has changed: %s", describeTopology(s.topology))
		}
	}
}

// sweepDelays runs a script for each delay of n2's disk and network, with one writer and with many.
func sweepDelays(t *testing.T, script func(s *simulation, writers int, delay time.Duration)) {
	faults := map[string]func(*machine, time.Duration){
		"disk":    func(m *machine, d time.Duration) { m.logDelay = constant(d) },
		"network": (*machine).setDistance,
	}
	delays := []time.Duration{4 * ms, 100 * ms, 700 * ms, 5000 * ms}
	if !testing.Short() {
		delays = append(delays, 15*ms, 20*ms, 25*ms, 30*ms, 40*ms, 50*ms, 60*ms)
		delays = append(delays, 200*ms, 400*ms, 1000*ms, 1500*ms, 3000*ms)
	}
	for name, inject := range faults {
		for _, delay := range delays {
			for _, writers := range []int{1, 16} {
				t.Run(fmt.Sprintf("%s/%v/%d writers", name, delay, writers), func(t *testing.T) {
					scenario(t, threePrimaries(), func(s *simulation) {
						inject(s.machines[2], delay)
						script(s, writers, delay)
						inject(s.machines[2], 0)
					})
				})
			}
		}
	}
}

// The deadline is 40 ms. No delay holds a write for much longer, and none makes the follower flap.
func TestDelayedFollower_HoldsNoWriteForLong(t *testing.T) {
	sweepDelays(t, func(s *simulation, writers int, delay time.Duration) {
		before := s.topology
		l := s.startPacedWriters(writers, 0, 1)
		if delay > 30*ms && delay <= 50*ms {
			// Until its cost adds up, a disk may just meet each deadline. A write also waits for the sync before.
			s.requireFast(l, time.Second, 2*delay+5*ms)
		}
		s.requireFast(l, 5*time.Second, 65*ms)
		if delay <= 4*ms {
			s.requireSamePrimaries(before)
		}
		limit := 3 * ms
		if delay <= 4*ms {
			limit = 65 * ms // The follower may stay.
		}
		settled := s.topology
		s.requireFast(l, 5*time.Second, limit)
		if evictions := s.evictionsSince(settled); evictions > 2 {
			s.failf("the follower has left %d more times", evictions)
		}
	})
}

func TestDelayedNode_LosesItsPrimaryRoles(t *testing.T) {
	sweepDelays(t, func(s *simulation, writers int, delay time.Duration) {
		l := s.startPacedWriters(writers, 0, 1, 2)
		s.runFor(12 * time.Second)
		limit := 3 * ms
		if delay <= 4*ms {
			limit = 65 * ms // The node may keep its role.
		}
		s.requireFast(l, 3*time.Second, limit)
	})
}

func TestPausedFollower_ReturnsSoonAndKeepsItsRole(t *testing.T) {
	o := threePrimaries()
	o.partitions = 4 // n0 is also the primary of an idle partition.
	scenario(t, o, func(s *simulation) {
		before := s.topology
		l := s.startPacedWriters(2, 0, 1)
		s.machines[2].pause(150 * ms)
		s.requireFast(l, 150*ms, 60*ms)
		s.await("the return", 700*ms, s.isHealthy)
		s.requireSamePrimaries(before)
		if evictions := s.evictionsSince(before); evictions != 2 || s.snapshots > 0 {
			s.failf("the pause has caused %d evictions and %d snapshots, want 2 and 0", evictions, s.snapshots)
		}
	})
}

// One acknowledgement arrives before the pause, and the other waits behind the primary's timers.
func TestPausedPrimary_EvictsNoFollower(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.machines[2].links[0].distance = 8 * ms
		s.startLoad(s.plainKey(0))
		for range 20 {
			s.machines[0].pause(80 * ms)
			s.requireUnchanged(s.between(200*ms, 300*ms))
		}
	})
}

func TestPausedFollower_StaysDuringABulkLoad(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.run(func(c *client) {
			for range 100 {
				c.mutate(protocol.Mutation{Key: s.keys[s.plainKey(0)], Value: make([]byte, 64<<10)})
			}
		})
		s.startLoad(s.plainKey(0))
		s.machines[2].pause(100 * ms)
		s.requireUnchanged(time.Second)
	})
}

func TestLastFollower_StaysDuringAPause(t *testing.T) {
	o := threeNodes()
	o.replicationFactor = 2
	o.minInSync = 1
	scenario(t, o, func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.machines[1].logStuck = s.now + 800*ms
		s.requireUnchanged(2 * time.Second)
	})
}

// The survivors need the slow follower for MinInSyncReplicas.
func TestEvictedFollower_ReturnsWhenAnotherReplicaFails(t *testing.T) {
	for name, victim := range map[string]int{"primary": 0, "follower": 1} {
		t.Run(name, func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				l := s.startLoad(s.plainKey(0))
				s.machines[2].links[0].distance = 60 * ms
				s.machines[2].links[1].distance = 60 * ms
				s.runFor(5 * time.Second)
				if s.isInSync("n2") {
					s.failf("the distant follower is in-sync")
				}
				s.restart(s.machines[victim], 5*time.Second)
				s.await("the return", 500*ms, func() bool { return s.isInSync("n2") })
				s.runFor(2 * time.Second)
				s.requireFast(l, time.Second, 70*ms)
				s.machines[2].links[0].distance = 0
				s.machines[2].links[1].distance = 0
			})
		})
	}
}

// The primary does not learn for a while that its first eviction has committed.
func TestLateFollowers_LeaveOnlyDownToTheMinimum(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.machines[0].staleUntil = s.now + 3*time.Second
		s.machines[2].staleUntil = s.now + 3*time.Second
		s.machines[2].logStuck = s.now + 100*ms
		s.runFor(time.Second)
		s.machines[1].logStuck = s.now + 1500*ms
		s.runFor(1400 * ms)
		if !s.isInSync("n1") || s.isInSync("n2") {
			s.failf("want only n2 to be out: %s", describeTopology(s.topology))
		}
	})
}

// The hooks of an application may take long to copy its own data. That is no fault of the node.
func TestLearner_IsNotMarkedWhileItsHooksRun(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		m := s.machines[2]
		m.runsHooks = true
		p := s.topology.Partitions[0]
		s.commit(fsm.MarkReplica{Epoch: p.Epoch, Node: m.id, Session: p.Replica(m.id).Session, Transient: true})
		s.requireUnchanged(10 * time.Second)
		m.runsHooks = false
		m.process.after(0, func() { m.process.engine.Replication.CopyAllowed(0) })
		s.await("the return", 100*ms, s.isHealthy)
	})
}
