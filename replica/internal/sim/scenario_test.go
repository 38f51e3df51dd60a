package sim

import (
	"fmt"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// threeNodes returns a cluster with one partition, whose primary is n0.
func threeNodes() options {
	return options{
		cacheBytes: 8 << 10,
		nodes:      3, partitions: 1, replicationFactor: 3, plainKeys: 8, latency: 100 * us, lease: 400 * ms,
		segmentBytes: 1 << 20, retainBytes: 1 << 20, queueBytes: 1 << 20,
	}
}

// scenario runs a script with a few seeds, and then the checks that end every history.
func scenario(t *testing.T, o options, script func(*simulation)) {
	t.Helper()
	seeds := []uint64{1, 2}
	var trace io.Writer
	if *seedFlag != 0 {
		seeds, trace = []uint64{*seedFlag}, os.Stdout
	}
	for _, seed := range seeds {
		_, err := simulate(seed, trace, func(s *simulation) {
			s.start(o)
			script(s)
			for _, m := range s.machines {
				m.logDelay = nil
				m.setDiskFull(false)
			}
			s.heal()
			s.finish()
		})
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func (s *simulation) plainKey(i int) int {
	return s.keyIndexes[protocol.Key{Table: mainTable, Name: fmt.Sprint("k", i)}]
}

// keyIn returns a plain key of a partition.
func (s *simulation) keyIn(partition int) int {
	for i := range s.plainKeys {
		if s.partitionOf(s.plainKey(i), len(s.histories)) == partition {
			return s.plainKey(i)
		}
	}
	panic("the partition has no plain key")
}

// load records the latencies of successful writes.
type load struct {
	latencies []time.Duration
	stopped   bool
}

// startLoad writes a key in a closed loop.
func (s *simulation) startLoad(key int) *load {
	l := &load{}
	s.spawn(func(c *client) {
		for !c.stopping && !l.stopped {
			started := c.now
			if c.set(key, protocol.NoTTL).Status == protocol.StatusOK {
				l.latencies = append(l.latencies, c.now-started)
			}
			c.sleep(10 * ms)
		}
	})
	return l
}

// requireFast runs for a while, and requires that writes succeed within limit.
func (s *simulation) requireFast(l *load, d, limit time.Duration) {
	l.latencies = nil
	s.runFor(d)
	if len(l.latencies) < int(d/(limit+11*ms)) || slices.Max(l.latencies) > limit {
		s.failf("%d writes succeed in %v, and the slowest takes %v",
			len(l.latencies), d, slices.Max(append(l.latencies, 0)))
	}
}

func (s *simulation) requireStatus(what string, response protocol.Response, want protocol.Status) {
	if response.Status != want {
		s.failf("%s has status %d (%s), want %d", what, response.Status, response.Message, want)
	}
}

// requireUnchanged runs for a while, and requires that the topology stays the same.
func (s *simulation) requireUnchanged(d time.Duration) {
	before := s.topology
	s.runFor(d)
	if s.topology != before {
		s.failf("the topology has changed to %s", describeTopology(s.topology))
	}
}

func (s *simulation) isInSync(node string) bool {
	return s.topology.Partitions[0].Replica(node).State == topology.ReplicaInSync
}

func (s *simulation) hasNotice(kind replication.NoticeKind, node string) bool {
	return slices.ContainsFunc(s.notices, func(n notice) bool { return n.Kind == kind && n.Node == node })
}

func constant(d time.Duration) func() time.Duration { return func() time.Duration { return d } }

func TestFullDisks_ServeReadsAndDeletes(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		key := s.plainKey(0)
		s.run(func(c *client) { c.set(key, protocol.NoTTL) })
		for _, m := range s.machines {
			m.setDiskFull(true)
			s.restart(m, 100*ms)
		}
		s.runFor(2 * time.Second)
		s.run(func(c *client) {
			s.requireStatus("a put", c.set(key, protocol.NoTTL), protocol.StatusFull)
			s.requireStatus("a read", c.get(key), protocol.StatusOK)
			s.requireStatus("a delete", c.mutate(protocol.Mutation{Key: s.keys[key], Delete: true}), protocol.StatusOK)
		})
	})
}

func TestFullFollower_DoesNotStopWrites(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		l := s.startLoad(s.plainKey(0))
		s.machines[2].setDiskFull(true)
		s.await("the eviction", 200*ms, func() bool { return !s.isInSync("n2") })
		s.runFor(100 * ms)
		before := s.machines[2].process.engine.Replication.Position(0)
		s.requireFast(l, time.Second, 3*ms)
		if after := s.machines[2].process.engine.Replication.Position(0); after != before {
			s.failf("the full node has received the entries from %v to %v", before, after)
		}
	})
}

func TestOverload_ShedsAndRecovers(t *testing.T) {
	o := threeNodes()
	o.segmentBytes = 32 << 10
	scenario(t, o, func(s *simulation) {
		for _, m := range s.machines {
			m.logDelay = constant(20 * ms)
		}
		// offer sends writes at a fixed rate, and returns how many per second succeed in time.
		offer := func(rate int, d time.Duration) int {
			succeeded := 0
			for end := s.now + d; s.now < end; s.runFor(time.Second / time.Duration(rate)) {
				s.spawn(func(c *client) {
					c.timeout = 500 * ms
					c.tries = 1
					c.positions[0] = s.histories[0].acknowledged
					if c.set(s.plainKey(0), protocol.NoTTL).Status == protocol.StatusOK {
						succeeded++
					}
				})
			}
			return succeeded * int(time.Second) / int(d)
		}
		capacity := offer(2000, 200*ms)
		s.runFor(time.Second)
		if goodput := offer(2*capacity, 5*time.Second); goodput < capacity*8/10 {
			s.failf("the goodput is %d per second at twice the capacity of %d", goodput, capacity)
		}
		offer(capacity*4/10, time.Second)
		s.requireFast(s.startLoad(s.plainKey(1)), time.Second, 50*ms)
	})
}

func TestTTL_IgnoresTimeWithoutService(t *testing.T) {
	const outage = 10 * time.Second
	outages := map[string]func(*simulation){
		"pause": func(s *simulation) {
			s.noQuorumUntil = s.now + outage
			for _, m := range s.machines {
				m.pause(outage)
			}
		},
		"no quorum": func(s *simulation) { s.noQuorumUntil = s.now + outage },
		"stuck followers": func(s *simulation) {
			s.startLoad(s.plainKey(1))
			s.machines[1].logStuck = s.now + outage
			s.machines[2].logStuck = s.now + outage
		},
	}
	for name, start := range outages {
		t.Run(name, func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				key := s.plainKey(0)
				s.run(func(c *client) { c.set(key, 3*time.Second) })
				start(s)
				s.runFor(outage + 500*ms)
				if s.histories[0].head.state[key] == nil {
					s.failf("the key has expired during the outage")
				}
				s.await("the expiry", 3*time.Second, func() bool { return s.histories[0].head.state[key] == nil })
			})
		})
	}
}

func TestExpiry_KeepsUpWithWrites(t *testing.T) {
	o := threeNodes()
	o.plainKeys = 1000
	o.segmentBytes = 64 << 10
	scenario(t, o, func(s *simulation) {
		const writers, ttl = 8, 20 * ms
		next := 0
		for range writers {
			s.spawn(func(c *client) {
				for !c.stopping && next < 3*o.plainKeys {
					next++
					c.set(s.plainKey(next%o.plainKeys), ttl)
				}
			})
		}
		s.await("the writes", 5*time.Second, func() bool {
			head := s.histories[0].head
			for key, v := range head.state {
				if v != nil && head.clock-v.deadline > 2*uptime.TickInterval {
					s.failf("%v is overdue by %v", s.keys[key], head.clock-v.deadline)
				}
			}
			return next == 3*o.plainKeys
		})
	})
}

func TestUpdate_IsFairToFarCallers(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		key := s.plainKey(0)
		counts := make([]int, 3)
		conflicts := 0 // Only an expiry can cause one.
		for caller := range 4 * len(counts) {
			i := caller % len(counts)
			s.spawn(func(c *client) {
				c.distance = time.Duration(i) * ms
				for end := c.now + time.Second; c.now < end; counts[i]++ {
					conflicts += c.update(key)
				}
			})
		}
		s.runFor(1100 * ms)
		if slices.Min(counts) < 50 || slices.Min(counts) < slices.Max(counts)*3/4 || conflicts > slices.Min(counts)/10 {
			s.failf("the callers complete %v updates with %d conflicts", counts, conflicts)
		}
	})
}

func TestUpdate_ExpiresAnAbandonedKeyLock(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.run(func(c *client) {
			key, started := s.plainKey(0), s.now
			for range 2 {
				c.read(key, protocol.Request{Op: protocol.OpGetForUpdate, Keys: s.keys[key : key+1]})
			}
			if waited := s.now - started; waited < 200*ms || waited > 400*ms {
				s.failf("the second caller has waited %v", waited)
			}
		})
	})
}

func TestLostEntries_AreNoticed(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.runFor(time.Second)
		// The disk has acknowledged writes that it did not make durable.
		m := s.machines[2]
		s.restart(m, 200*ms)
		m.wipe()
		s.await("the notice", time.Second, func() bool { return s.hasNotice(replication.NoticeLostEntries, "n2") })
	})
}

func TestLostEntries_AreNotReportedForAReplicaThatWasMovedAwayAndBack(t *testing.T) {
	o := threeNodes()
	o.nodes = 4
	scenario(t, o, func(s *simulation) {
		s.run(func(c *client) { c.set(s.plainKey(0), protocol.NoTTL) })
		s.moveReplica(s.topology.Partitions[0], "n2", "n3")
		// The primary skips the topologies in which n2 has no replica.
		primary := s.machines[0]
		primary.staleUntil = s.now + time.Minute
		s.await("the drop", time.Second, func() bool {
			return len(s.machines[2].process.engine.Status().Partitions) == 0
		})
		primary.staleUntil = 0
		s.moveReplica(s.topology.Partitions[0], "n3", "n2")
		s.await("the move back", time.Second, s.isHealthy)
	})
}

func TestLargeWrites_DoNotDelayOtherPartitions(t *testing.T) {
	o := threeNodes()
	o.partitions = 2
	o.segmentBytes = 4 << 20
	o.timePerByte = 100 // 10 MB/s, so that one large value takes 3 ms
	scenario(t, o, func(s *simulation) {
		s.transferRole(s.topology.Partitions[1], "n0")
		s.runFor(100 * ms)
		end := s.now + 700*ms
		for range 32 {
			s.spawn(func(c *client) {
				for c.now < end {
					c.mutate(protocol.Mutation{Key: s.keys[s.keyIn(0)], Value: make([]byte, 32<<10)})
				}
			})
		}
		s.runFor(100 * ms)
		// Behind all 32 large writes, a small one would take 100 ms.
		s.requireFast(s.startLoad(s.keyIn(1)), 500*ms, 20*ms)
	})
}

func TestLargeValues_AreReadInPages(t *testing.T) {
	o := threeNodes()
	o.segmentBytes = 4 << 20
	o.retainBytes = 4 << 20
	scenario(t, o, func(s *simulation) {
		s.run(func(c *client) {
			var keys []protocol.Key
			after := c.get(s.plainKey(0)).Position
			for i := range 4 {
				keys = append(keys, s.keys[s.plainKey(i)])
				c.mutate(protocol.Mutation{Key: keys[i], Value: make([]byte, 600<<10)})
			}
			for _, request := range []protocol.Request{
				{Op: protocol.OpGet, Keys: keys},
				{Op: protocol.OpScan, Range: protocol.Range{Table: mainTable}},
				{Op: protocol.OpChanges, Range: protocol.Range{Table: mainTable}, After: after},
			} {
				response := c.read(s.plainKey(0), request)
				if len(response.Records) != 2 || !response.More {
					s.failf("operation %d returns %d records", request.Op, len(response.Records))
				}
			}
		})
	})
}

// A follower rejects all messages of a round, and only the first rejection shows that it needs a snapshot.
func TestTrimmedFollower_GetsASnapshot(t *testing.T) {
	o := threeNodes()
	o.segmentBytes = 8 << 10
	o.retainBytes = 2 << 10
	scenario(t, o, func(s *simulation) {
		s.machines[2].crash()
		l := s.startLoad(s.plainKey(0))
		s.runFor(time.Second)
		l.stopped = true
		s.machines[2].boot()
		s.await("the follower to catch up", 200*ms, s.isHealthy)
	})
}

func TestMinInSyncReplicas_ServesReadsOfUncommittedPrimaryOnlyWrites(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		key := s.keyIndexes[protocol.Key{Table: primaryOnlyTable, Name: "k0"}]
		s.restart(s.machines[1], 10*time.Second)
		s.runFor(time.Second)
		s.machines[2].logStuck = s.now + time.Second
		s.run(func(c *client) { s.requireStatus("a write", c.set(key, protocol.NoTTL), protocol.StatusOK) })
		s.restart(s.machines[2], 9*time.Second)
		s.await("the failure", 2*time.Second, func() bool { return s.topology.Partitions[0].InSync() == 1 })
		s.runFor(100 * ms)
		s.run(func(c *client) { s.requireStatus("a read", c.get(key), protocol.StatusOK) })
	})
}

func TestConnectionReset_ResendsImmediately(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		l := s.startLoad(s.plainKey(0))
		for i := range 20 {
			s.after(time.Duration(i)*50*ms, func() {
				s.machines[i%2].cut(s.machines[1-i%2], 15*ms)
			})
		}
		s.requireFast(l, time.Second, 20*ms)
	})
}

func TestStarvedFollower_ResumesImmediately(t *testing.T) {
	o := threeNodes()
	o.segmentBytes = 8 << 10
	o.minInSync = 3 // The follower cannot leave the in-sync set.
	scenario(t, o, func(s *simulation) {
		s.machines[2].writesStuck = s.now + 600*ms
		l := s.startLoad(s.plainKey(0))
		s.runFor(610 * ms)
		if slices.Max(l.latencies) < 100*ms {
			s.failf("the write that has waited for the follower is not complete")
		}
	})
}

// A node that skips a topology cannot know that the primaries in between have drained.
func TestUncleanFailover_IsNoticedAcrossMissedTopologies(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.machines[2].staleUntil = s.now + time.Second
		s.transferRole(s.topology.Partitions[0], "n1")
		s.runFor(100 * ms)
		s.transferRole(s.topology.Partitions[0], "n2")
		s.machines[2].staleUntil = 0
		s.await("the notice", time.Second, func() bool { return s.hasNotice(replication.NoticeUncleanFailover, "n0") })
	})
}

// An impaired primary stops draining after a timeout. Its recovery can commit before its transfer does.
func TestUncleanFailover_IsNoticedAfterThePrimaryRecovers(t *testing.T) {
	delays := map[string]time.Duration{"successor sees the impairment": 0, "successor misses it": time.Second}
	for name, delay := range delays {
		t.Run(name, func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				primary, successor := s.machines[0], s.machines[1]
				primary.cut(successor, 2*time.Second)
				primary.cut(s.machines[2], 2*time.Second)
				key := s.keyIndexes[protocol.Key{Table: primaryOnlyTable, Name: "k0"}]
				s.run(func(c *client) { s.requireStatus("the write", c.set(key, protocol.NoTTL), protocol.StatusOK) })

				primary.process.commandAt = s.now + 400*ms
				successor.staleUntil = s.now + delay
				s.setImpairment(primary, topology.ImpairmentDiskSlow)
				s.transferRole(s.topology.Partitions[0], "n1")
				s.await("the drain timeout", 350*ms, func() bool {
					return primary.process.engine.Replication.Drained(0)
				})
				primary.process.report()
				s.setImpairment(primary, topology.ImpairmentNone)
				successor.staleUntil = 0
				s.await("the notice", time.Second, func() bool {
					return s.hasNotice(replication.NoticeUncleanFailover, "n0")
				})
			})
		})
	}
}

func (s *simulation) setImpairment(m *machine, impairment topology.Impairment) {
	s.commit(fsm.ReportImpairment{Node: m.id, Incarnation: m.process.incarnation, Impairment: impairment})
}

func TestTransfer_IsNotReportedAsUnclean(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		l := s.startLoad(s.plainKey(0))
		// An impairment that has ended before the transfer does not matter.
		s.setImpairment(s.machines[0], topology.ImpairmentDiskSlow)
		s.setImpairment(s.machines[0], topology.ImpairmentNone)
		s.after(100*ms, func() { s.transferRole(s.topology.Partitions[0], "n1") })
		s.requireFast(l, time.Second, 50*ms)
		if s.topology.Partitions[0].Primary != "n1" || len(s.notices) > 0 {
			s.failf("the transfer causes the notices %+v", s.notices)
		}
	})
}

// The planner does not abort the transfer of a node that is shutting down, so the primary has to end it.
func TestTransfer_EndsIfItsWritesCannotCommit(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.restart(s.machines[2], 20*time.Second)
		s.await("the failure", time.Second, func() bool { return !s.isInSync("n2") })
		s.machines[1].cut(s.machines[0], 15*time.Second)
		s.startLoad(s.plainKey(0))
		s.runFor(100 * ms)
		s.transferRole(s.topology.Partitions[0], "n1")
		s.await("the revocation", time.Second, func() bool { return s.topology.Partitions[0].Serving() == "" })
		s.await("a serving primary", 5*time.Second, func() bool { return s.topology.Partitions[0].Serving() != "" })
		s.run(func(c *client) { s.requireStatus("a read", c.get(s.plainKey(1)), protocol.StatusOK) })
	})
}

func TestStaleRead_IsRefusedIfItsReplicaIsDropped(t *testing.T) {
	o := threeNodes()
	o.replicationFactor = 2
	scenario(t, o, func(s *simulation) {
		key := s.plainKey(0)
		request := protocol.Request{Op: protocol.OpGetStale, Keys: s.keys[key : key+1]}
		s.run(func(c *client) { request.After = c.set(key, protocol.NoTTL).Position })
		s.runFor(100 * ms)
		s.machines[1].readsStuck = s.now + 500*ms
		for range 20 {
			s.spawn(func(c *client) { c.read(key, request) })
		}
		s.runFor(10 * ms)
		s.moveReplica(s.topology.Partitions[0], "n1", "n2")
		s.await("the drop", 400*ms, func() bool { return s.topology.Partitions[0].Replica("n1") == nil })
	})
}

func TestSplit_DrainsBelowTheMinimum(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 3}})
		s.startLoad(s.plainKey(0))
		s.machines[2].crash()
		s.await("the failure", time.Second, func() bool { return !s.topology.Active("n2") })
		s.commit(fsm.RemoveNode{Node: "n2", Force: true})
		s.split()
		s.await("the split", time.Second, func() bool { return len(s.topology.Partitions) == 2 })
		s.machines[2].wipe()
		s.machines[2].boot()
	})
}
