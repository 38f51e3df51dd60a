package sim

import (
	"bytes"
	"flag"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
)

var (
	seedsFlag = flag.Uint64("seeds", 100, "number of random histories")
	firstFlag = flag.Uint64("first", 1, "seed of the first random history")
	seedFlag  = flag.Uint64("seed", 0, "run only this history, and print its trace")
)

const (
	faultPeriod = 6 * time.Second
	// maxFault is the longest duration of a fault.
	maxFault = 4 * time.Second
	// maxHealing covers the longest impairment.
	maxHealing = 75 * time.Second
)

func TestHistories_KeepAllGuarantees(t *testing.T) {
	runHistories(t, *seedsFlag, (*simulation).randomHistory)
}

func runHistories(t *testing.T, count uint64, history func(*simulation)) {
	t.Helper()
	first := *firstFlag
	var trace io.Writer
	if *seedFlag != 0 {
		first, count, trace = *seedFlag, 1, os.Stdout
	}
	failures := 0
	for seed := first; seed < first+count && failures < 10; seed++ {
		if _, err := simulate(seed, trace, history); err != nil {
			failures++
			t.Errorf("seed %d (rerun with -args -seed %[1]d): %v", seed, err)
		}
	}
}

func TestHistories_ReplayExactly(t *testing.T) {
	for seed := range uint64(10) {
		first, _ := simulate(seed, nil, (*simulation).randomHistory)
		second, _ := simulate(seed, io.Discard, (*simulation).randomHistory)
		if first.digest != second.digest || first.scheduled != second.scheduled {
			t.Errorf("seed %d has two histories, with %d and %d events", seed, first.scheduled, second.scheduled)
		}
	}
}

func (s *simulation) randomHistory() {
	o := options{
		nodes: pick(s, 2, 3, 3, 3, 4, 5), partitions: pick(s, 1, 1, 2, 3), plainKeys: 8,
		segmentBytes: pick(s, 4<<10, 8<<10, 16<<10, 64<<10, 1<<20), retainBytes: pick(s, 512, 4<<10, 32<<10, 1<<20),
		queueBytes: pick(s, 512, 4<<10, 1<<20), volatile: s.chance(0.1), acceptLoss: s.chance(0.15),
		latency: pick(s, 50*us, 200*us, ms), minInSync: pick(s, 0, 0, 1, 2), lease: pick(s, 120*ms, 400*ms),
	}
	o.replicationFactor = min(pick(s, 1, 2, 2, 3, 3, 3, 3, 4), o.nodes)
	o.catchUpLogBytes = pick[int64](s, 0, 4<<10, 1<<20, 1<<20)
	o.cacheBytes = s.randomCacheBytes()
	o.catchUpLogFaults = pick(s, 0, 0, 0.1)
	// The few clients seldom reach the default. Even with 1, only about two histories in five use group commit.
	o.busyCallers = pick(s, 0, 1, 1, 1)
	s.start(o)
	s.jitter = pick(s, 0, 0.005, 0.02, 0.05, 0.1)
	s.aimedCrashes = pick(s, 0, 0, 0.02, 0.2)
	s.keepRoles = s.chance(0.2)

	hot := s.random.Perm(s.dataKeys)[:pick(s, 2, 6, s.dataKeys)]
	pause := pick(s, 40*ms, 80*ms, 160*ms)
	period := faultPeriod
	if s.isQuiet {
		pause, period = 20*pause, 4*period
	}
	for range pick(s, 3, 6, 10) {
		s.spawn(func(c *client) { c.work(hot, pause) })
	}
	for range 2 {
		s.spawn(func(c *client) { c.watchKey(pick(s, hot...)) })
		s.spawn(func(c *client) { c.watchPrefix(pick(s, hot...)) })
	}

	if o.busyCallers != 0 {
		for range 4 {
			s.spawn(func(c *client) { c.writeInBursts(pause) })
		}
	}

	s.keepComparing(pause)

	// Each history uses a random subset of the faults, so that rare combinations get their share.
	faults := s.faults()
	s.random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	faults = faults[:2+s.random.IntN(len(faults)-1)]
	interval := pick(s, 50*ms, 200*ms, 500*ms, 1500*ms)
	longest := min(maxFault, 10*interval)
	for end := s.now + period; s.now < end; {
		// Most faults strike during a burst of operations.
		s.runFor(s.between(0, interval))
		s.runFor(pause - s.now%pause + s.between(0, 5*ms))
		if s.isQuiet {
			s.runFor(s.between(0, pause))
		}
		victim := pick(s, s.machines...)
		busy := s.topology.Partitions[s.partitionOf(pick(s, hot...), len(s.histories))]
		if busy.Primary != "" && s.chance(0.3) {
			victim = s.machine(busy.Primary)
		}
		pick(s, faults...)(victim, s.between(ms, longest)>>s.random.IntN(4))
	}
	s.heal()
	s.finish()
}

func (s *simulation) restart(m *machine, downtime time.Duration) {
	m.crash()
	s.after(downtime, m.boot)
}

// stopAndRestart shuts a node down in an orderly way, which must complete its operations.
func (s *simulation) stopAndRestart(m *machine, downtime time.Duration) {
	if p := m.process; p != nil && !p.paused {
		p.input(p.engine.Stop)
		for _, x := range p.inFlight {
			if x.Request.Op != protocol.OpGetStale {
				s.failf("%s stops without completing %v", m.id, x)
			}
		}
	}
	s.restart(m, downtime)
}

// replace removes a node from the cluster, and lets it join again with an empty disk.
func (s *simulation) replace(m *machine, downtime time.Duration) {
	m.crash()
	s.after(downtime, func() {
		isNeeded := slices.ContainsFunc(s.topology.Partitions, func(p *topology.Partition) bool {
			return p.Replica(m.id) != nil && p.Primary == ""
		})
		if m.process == nil && (!isNeeded || s.acceptLoss) && s.commit(fsm.RemoveNode{Node: m.id, Force: true}) {
			m.wipe()
		}
	})
	s.after(downtime+s.between(0, 200*ms), m.boot)
}

// faults returns the things that can happen to a machine for some time.
func (s *simulation) faults() []func(*machine, time.Duration) {
	anyPartition := func() *topology.Partition { return pick(s, s.topology.Partitions...) }
	split := func(*machine, time.Duration) { s.split() }
	move := func(m *machine, _ time.Duration) {
		if p := anyPartition(); len(p.Replicas) > 0 {
			s.moveReplica(p, pick(s, p.Replicas...).Node, m.id)
		}
	}
	isolate := func(m *machine, d time.Duration) {
		s.logf("%s cannot reach the control plane for %v", m.id, d)
		m.isolatedUntil = s.now + d
	}
	fillDisk := func(m *machine, d time.Duration) {
		m.setDiskFull(true)
		s.after(d, func() { m.setDiskFull(false) })
	}
	return []func(*machine, time.Duration){
		s.restart, s.restart, s.stopAndRestart, s.replace, split, split, move, move, isolate, (*machine).pause,
		s.slowDisk, s.blockDisk, s.blockDisk,
		func(_ *machine, d time.Duration) {
			for _, m := range s.machines {
				s.restart(m, s.between(0, d/2))
			}
		},
		// A primary is deposed with entries that only some followers have, and its packets arrive late.
		func(m *machine, d time.Duration) {
			for i := range m.links {
				m.links[i].busyUntil = max(m.links[i].busyUntil, s.now+pick(s, 0, d, 2*d))
			}
			s.after(s.between(0, 100*ms), func() { isolate(m, s.lease+d/2) })
		},
		// Roles change while a disk is busy.
		func(m *machine, d time.Duration) {
			s.blockDisk(m, d)
			s.after(s.between(0, d), func() { s.transferRole(anyPartition(), pick(s, s.machines...).id) })
			s.after(s.between(0, d), func() { s.restart(pick(s, s.machines...), s.between(0, 100*ms)) })
		},
		s.breakStores,
		// A node is far away, so it lags while the partitions split, or while it receives another replica.
		func(m *machine, d time.Duration) {
			m.setDistance(s.between(30*ms, 150*ms))
			s.after(s.between(0, d), func() { pick(s, split, move)(m, d) })
			s.after(d, func() { m.setDistance(0) })
		},
		// A split starts while a node is impaired.
		func(m *machine, d time.Duration) {
			s.blockDisk(pick(s, s.machines...), d)
			s.after(s.between(0, 100*ms), func() {
				s.split()
				fillDisk(m, d)
			})
		},
		// One follower is unfit while another stops for longer than lag.Timeout, so the partition needs the first.
		func(m *machine, d time.Duration) {
			d = max(d, 2*lag.Timeout)
			fillDisk(m, d)
			if primary := anyPartition().Primary; primary != "" {
				s.after(d/8, func() { s.machine(primary).cut(pick(s, s.machines...), d-d/8) })
			}
		},
		func(m *machine, d time.Duration) { m.cut(pick(s, s.machines...), d) },
		func(m *machine, d time.Duration) {
			for _, other := range s.machines {
				m.cut(other, d)
				other.cut(m, d)
			}
			if s.chance(0.5) {
				isolate(m, d)
			}
		},
		func(m *machine, _ time.Duration) { m.cut(pick(s, s.machines...), s.between(0, 5*ms)) },
		func(m *machine, d time.Duration) {
			l := &m.links[s.random.IntN(s.nodes)]
			l.busyUntil = max(l.busyUntil, s.now+d)
		},
		func(m *machine, d time.Duration) { m.staleUntil = s.now + d },
		func(_ *machine, d time.Duration) { s.noQuorumUntil = s.now + d/2 },
		fillDisk,
		func(m *machine, _ time.Duration) { s.transferRole(anyPartition(), m.id) },
		func(*machine, time.Duration) {
			if p := anyPartition(); p.Move != nil {
				s.commit(fsm.MoveAbort{Partition: p.Index, Session: p.Move.Session})
			}
		},
		func(*machine, time.Duration) {
			s.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 1 + s.random.IntN(3)}})
		},
		func(*machine, time.Duration) { s.raiseOffsets() },
		func(_ *machine, d time.Duration) {
			s.idleCPU = 1
			s.after(d, func() { s.idleCPU = 0 })
		},
	}
}

func (s *simulation) slowDisk(m *machine, d time.Duration) {
	s.logf("%s has a slow disk for %v", m.id, d)
	m.logDelay = func() time.Duration { return s.between(20*ms, 150*ms) }
	s.after(d, func() { m.logDelay = nil })
}

func (s *simulation) blockDisk(m *machine, d time.Duration) {
	*pick(s, &m.logStuck, &m.writesStuck, &m.writesStuck, &m.readsStuck, &m.flushesStuck) = s.now + d
	s.logf("%s is stuck: log %v, writes %v, reads %v, flushes %v",
		m.id, m.logStuck, m.writesStuck, m.readsStuck, m.flushesStuck)
}

// raiseOffsets does what a restore does before it writes.
func (s *simulation) raiseOffsets() {
	offsets := s.topology.Offsets
	offsets.Revision += s.random.Uint64N(1 << 43)
	s.commit(fsm.RaiseOffsets{Revision: offsets.Revision})
	if offsets.Revision%2 == 0 {
		s.commit(fsm.RaiseTokens{})
	}
}

// heal waits until all faults have ended and all replicas are in-sync.
func (s *simulation) heal() {
	s.logf("the faults end")
	s.aimedCrashes = 0
	s.runFor(s.between(0, time.Second))
	s.jitter = 0
	s.keepRoles = false
	s.stopping = true
	s.runFor(maxFault + time.Second)
	s.await("the cluster to heal", maxHealing, s.isHealthy)
}

// finish checks what must hold in a healthy cluster.
func (s *simulation) finish() {
	s.stopping = true
	s.await("the clients to finish", time.Minute, func() bool {
		return !slices.ContainsFunc(s.clients, func(c *client) bool { return !c.done })
	})
	s.await("the keys to expire", maxTTL+time.Second, func() bool {
		for key := range s.keys {
			v := s.histories[s.partitionOf(key, len(s.histories))].head.state[key]
			if v != nil && v.ttl > 0 && v.ttl <= maxTTL {
				return false
			}
		}
		return true
	})
	s.await("the replicas to converge", maxHealing, s.hasConverged)
	s.run(func(c *client) {
		for _, key := range s.random.Perm(s.dataKeys)[:8] {
			if response := c.set(key, time.Minute); response.Status != protocol.StatusOK {
				s.failf("a write to the healed cluster fails: %+v", response)
			}
		}
	})

	s.clocksAdvanced = true
	for _, m := range s.machines {
		p := m.process
		p.after(0, func() { p.engine.Tables.AdvanceClocks(protocol.IdempotencyWindow + time.Hour) })
	}
	s.await("the expiry index to become empty", 3*time.Second, func() bool {
		isTemporary := func(it *item) bool { return it.key[2] == kindExpiry || it.key[2] == kindIdempotency }
		return s.hasConverged() && !slices.ContainsFunc(s.machines, func(m *machine) bool {
			return slices.ContainsFunc(m.store.current(), isTemporary)
		})
	})
	s.await("the catch-up logs to be deleted", maxFault, s.catchUpLogsAreEmpty)
	s.checkUncommittedReads()
	s.checkLossesAnnounced()
}

// hasConverged reports whether the cluster is healthy and idle, and every replica has applied everything.
// It then verifies that the replicas are equal.
func (s *simulation) hasConverged() bool {
	if !s.isHealthy() || slices.ContainsFunc(s.machines, func(m *machine) bool { return !m.process.isIdle() }) {
		return false
	}
	for i, assignment := range s.topology.Partitions {
		span := s.span(i, len(s.histories))
		want := s.machine(assignment.Primary).store.current().within(span)
		for _, m := range s.machines {
			got := m.store.current().within(span)
			if assignment.Replica(m.id) == nil {
				if len(got) > 0 {
					return false
				}
				continue
			}
			s.checkReplica(m, i)
			equal := func(a, b *item) bool { return bytes.Equal(a.key, b.key) && bytes.Equal(a.value, b.value) }
			if !slices.EqualFunc(got, want, equal) {
				s.failf("the replica of p%d on %s differs from the primary", i, m.id)
			}
		}
	}
	return true
}

func (p *process) isIdle() bool {
	status := p.engine.Status()
	isBusy := func(r replication.PartitionStatus) bool {
		return r.Applied != p.sim.histories[r.Index].head.Position
	}
	return len(p.inFlight) == 0 && status.UnappliedBytes == 0 && status.Tables.QueuedBytes == 0 &&
		status.Tables.Operations+status.Tables.OverlayKeys == 0 && !slices.ContainsFunc(status.Partitions, isBusy)
}
