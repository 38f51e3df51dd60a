package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
)

// The disk stalls for 100 ms in every 300. The script follower-always-late has a disk that is always slow.
func TestStallingFollower_LeavesAndStaysOut(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		l := s.startLoad(s.plainKey(0))
		s.machines[2].logDelay = func() time.Duration { return max(100*ms-s.now%(300*ms), 0) }
		s.await("the eviction in the first whole stall", 320*ms, func() bool {
			return !s.isInSync("n2") && s.hasNotice(replication.NoticeEvicted, "n2")
		})
		s.runFor(time.Second)
		s.requireFast(l, 5*time.Second, 3*ms)
		s.requireUnchanged(20 * time.Second)
	})
}

// The latency of the other replicas includes the network. It must not hide a disk that is still slow.
func TestSlowDisk_StaysImpairedOnASlowNetwork(t *testing.T) {
	o := threeNodes()
	o.latency = 14 * ms
	scenario(t, o, func(s *simulation) {
		for i := range 3 {
			s.startLoad(s.plainKey(i))
		}
		s.machines[0].logDelay = constant(100 * ms)
		s.await("the eviction", 5*time.Second, func() bool { return !s.isInSync("n0") })
		s.runFor(time.Second)
		s.requireUnchanged(20 * time.Second)
	})
}

func TestSlowFollower_StaysAtTheMinimum(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		l := s.startLoad(s.plainKey(0))
		first := len(s.topologies)
		s.machines[1].logDelay = constant(100 * ms)
		s.machines[2].logDelay = constant(400 * ms)
		s.runFor(5 * time.Second)
		s.requireFast(l, 10*time.Second, 900*ms)
		for _, t := range s.topologies[first:] {
			if t.Partitions[0].InSync() < 2 {
				s.failf("slowness has left fewer than the minimum: %s", describeTopology(t))
			}
		}
	})
}

func TestStuckFollowers_LeaveOnlyDownToTheMinimum(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.machines[1].logStuck = s.now + 5*time.Second
		s.machines[2].logStuck = s.now + 5*time.Second
		s.await("an eviction", 1500*ms, func() bool { return s.topology.Partitions[0].InSync() == 2 })
		s.await("the report", 200*ms, func() bool {
			return slices.ContainsFunc(s.topology.Nodes, (*topology.Node).Impaired)
		})
		s.requireUnchanged(3 * time.Second)
	})
}

func TestEqualReplicas_StayInSync(t *testing.T) {
	t.Run("slow", func(t *testing.T) {
		scenario(t, threeNodes(), func(s *simulation) {
			for _, m := range s.machines {
				m.logDelay = func() time.Duration { return s.between(80*ms, 120*ms) }
			}
			s.startLoad(s.plainKey(0))
			s.startLoad(s.plainKey(1))
			s.requireUnchanged(20 * time.Second)
		})
	})
	t.Run("stuck", func(t *testing.T) {
		scenario(t, threeNodes(), func(s *simulation) {
			for _, m := range s.machines {
				m.logStuck = s.now + 5*time.Second
			}
			s.startLoad(s.plainKey(0))
			s.requireUnchanged(10 * time.Second)
		})
	})
	t.Run("far", func(t *testing.T) {
		scenario(t, threeNodes(), func(s *simulation) {
			s.latency = 40 * ms
			s.startLoad(s.plainKey(0))
			s.startLoad(s.plainKey(1))
			s.requireUnchanged(20 * time.Second)
		})
	})
}

// The script primary-slow-disk has a disk that is only slow.
func TestSickPrimary_TransfersItsRole(t *testing.T) {
	const long = 6 * time.Second
	cases := []struct {
		name  string
		want  topology.Impairment
		start func(*machine)
	}{
		{"full", topology.ImpairmentDiskFull, func(m *machine) { m.setDiskFull(true) }},
		{"stuck log", topology.ImpairmentDiskStuck, func(m *machine) { m.logStuck = m.sim.now + long }},
		{"stuck storage", topology.ImpairmentDiskStuck, func(m *machine) { m.writesStuck = m.sim.now + long }},
		{"stuck reads", topology.ImpairmentDiskStuck, func(m *machine) { m.readsStuck = m.sim.now + long }},
	}
	for _, test := range cases {
		t.Run(test.name, func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				l := s.startLoad(s.plainKey(0))
				s.spawn(func(c *client) {
					c.sleep(ms)
					c.get(s.plainKey(0))
				})
				test.start(s.machines[0])
				s.await("the transfer", 3*time.Second, func() bool { return s.topology.Partitions[0].Primary != "n0" })
				if got := s.topology.Node("n0").Impairment; got != test.want {
					s.failf("the impairment is %q, want %q", got, test.want)
				}
				s.runFor(1500 * ms)
				s.requireFast(l, time.Second, 3*ms)
			})
		})
	}
}

// The node has no write in flight as a primary, so it cannot compare its log with those of other replicas.
func TestStuckFollower_ReportsItsDisk(t *testing.T) {
	o := threeNodes()
	o.partitions = 3
	o.plainKeys = 32
	scenario(t, o, func(s *simulation) {
		s.startLoad(s.keyIn(1))
		s.startLoad(s.keyIn(2))
		s.machines[0].logStuck = s.now + 12*time.Second
		s.await("the report", 1500*ms, func() bool {
			return s.topology.Node("n0").Impairment == topology.ImpairmentDiskStuck
		})
		s.runFor(3 * time.Second)
		s.requireUnchanged(5 * time.Second) // Later, the primaries report that it is falling behind.
	})
}

func TestStuckDisk_RecoversAmongSlowDisks(t *testing.T) {
	for _, node := range []string{"n0", "n2"} {
		t.Run(node, func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				for _, m := range s.machines {
					m.logDelay = func() time.Duration { return s.between(80*ms, 120*ms) }
				}
				s.startLoad(s.plainKey(0))
				s.machine(node).logStuck = s.now + 2*time.Second
				s.await("the report", 2*time.Second, func() bool { return s.topology.Node(node).Impaired() })
				s.await("the recovery", 10*time.Second, s.isHealthy)
			})
		})
	}
}

func TestSlowDisk_IsReportedAsStuckWhenItBlocks(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		reports := func(want topology.Impairment) func() bool {
			return func() bool { return s.topology.Node("n0").Impairment == want }
		}
		s.startLoad(s.plainKey(0))
		s.machines[0].logDelay = constant(100 * ms)
		s.await("the report of a slow disk", 2*time.Second, reports(topology.ImpairmentDiskSlow))
		s.machines[0].logStuck = s.now + 5*time.Second
		s.await("the report of a stuck disk", 2*time.Second, reports(topology.ImpairmentDiskStuck))
	})
}

// The cluster, not the node, makes the return of roles wait longer after a relapse.
func TestImpairment_EndsAsSoonAfterARelapse(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.keepRoles = true
		isImpaired := func() bool { return s.topology.Node("n0").Impaired() }
		for range 3 {
			s.runFor(time.Second)
			l := s.startLoad(s.plainKey(0))
			s.machines[0].logDelay = constant(100 * ms)
			s.await("the report", 1500*ms, isImpaired)
			l.stopped = true
			s.machines[0].logDelay = nil
			s.runFor(3500 * ms)
			if !isImpaired() {
				s.failf("the report ends before 4 s")
			}
			s.await("the recovery", time.Second, s.isHealthy)
		}
	})
}

func TestCost_EndsWhenTheNodeIsDown(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		for range 4 {
			s.machines[2].cut(s.machines[0], 3*time.Second)
			s.await("the eviction", 1500*ms, func() bool { return !s.isInSync("n2") })
			s.machines[2].process.isolatedUntil = s.now + 2*time.Second
			s.runFor(2 * time.Second)
			s.await("the readmission", 1500*ms, s.isHealthy)
		}
	})
}

func TestImpairedNode_StaysOutAfterItWasDown(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.machines[0].logDelay = constant(100 * ms)
		s.await("the eviction", 4*time.Second, func() bool { return !s.isInSync("n0") })
		s.machines[0].process.isolatedUntil = s.now + time.Second
		for range 500 {
			s.runFor(10 * ms)
			if s.isInSync("n0") {
				s.failf("the node returns with impairment %q", s.topology.Node("n0").Impairment)
			}
		}
	})
}

func TestCutOffFollower_IsEvicted(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		l := s.startLoad(s.plainKey(0))
		s.machines[2].cut(s.machines[0], 4*time.Second)
		s.await("the eviction", 1500*ms, func() bool { return !s.isInSync("n2") })
		s.runFor(100 * ms)
		s.requireFast(l, time.Second, 3*ms)
	})
}

// The successor of a stuck primary must not wait a second time to detect what the primary has reported.
func TestStuckPrimary_LeavesInSyncSetWithItsRole(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.machines[0].logStuck = s.now + 6*time.Second
		s.await("the transfer", 1500*ms, func() bool { return s.topology.Partitions[0].Primary != "n0" })
		s.await("the eviction", 200*ms, func() bool { return !s.isInSync("n0") })
	})
}

// A learner has the whole log of an idle partition without writing anything. That must not return it to the
// in-sync set while its log is blocked, even if the partition needs a replica: writes would then time out with an
// unknown outcome instead of being refused.
func TestStuckLearner_StaysOutOfAnIdlePartitionThatNeedsIt(t *testing.T) {
	o := threeNodes()
	o.partitions = 4
	o.plainKeys = 32
	scenario(t, o, func(s *simulation) {
		const busy, idle = 0, 3 // n0 is the primary of both
		inSync := func() int { return s.topology.Partitions[idle].InSync() }
		s.startLoad(s.keyIn(busy))
		recovery := s.now + 8*time.Second
		s.machines[2].logStuck = recovery
		s.await("the eviction", 3*time.Second, func() bool { return inSync() == 2 })
		s.restart(s.machines[1], 20*time.Second)
		for s.now < recovery-10*ms {
			if s.topology.Partitions[idle].Replica("n2").State == topology.ReplicaInSync {
				s.failf("the node has returned with a blocked log: %s", describeTopology(s.topology))
			}
			s.runFor(10 * ms)
		}
		s.await("the return, before the impairment ends", time.Second, func() bool { return inSync() == 2 })
	})
}

// An unfit follower joins because the only other one has stopped. It must then stay, so that the stopped one can leave.
func TestUnfitFollower_ReplacesOneThatHasStopped(t *testing.T) {
	for name, makeUnfit := range map[string]func(*machine){
		"full disk": func(m *machine) { m.setDiskFull(true) },
		"slow disk": func(m *machine) { m.logDelay = constant(100 * ms) },
		"far node":  func(m *machine) { m.setDistance(80 * ms) },
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				s.startLoad(s.plainKey(0))
				makeUnfit(s.machines[2])
				s.runFor(5 * time.Second)
				s.await("the eviction", 0, func() bool { return !s.isInSync("n2") })

				before := s.topology.Version
				s.machines[0].cut(s.machines[1], 4*time.Second)
				s.runFor(2 * time.Second)
				if changes := s.topology.Version - before; s.isInSync("n1") || !s.isInSync("n2") || changes > 5 {
					s.failf("%d changes have led to %s", changes, describeTopology(s.topology))
				}
				s.machines[2].setDistance(0)
			})
		})
	}
}
