package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// logFrameBytes is the space that the log needs for a batch in addition to its data.
const logFrameBytes = 16

// machine is what outlives a process.
type machine struct {
	sim         *simulation
	index       int
	id          string
	incarnation uint64
	// process is nil after a crash.
	process *process
	// skew is the error of the wall clock.
	skew time.Duration

	store                 store
	older, current        [][]byte // the batches in the log's segments
	remaining             int
	diskFull, wiped       bool
	logDelay              func() time.Duration // nil for a healthy disk
	logStuck, writesStuck time.Duration        // the times until which the disk blocks
	storagePause          time.Duration        // the deliberate wait between two storage batches
	readsStuck            time.Duration
	flushesStuck          time.Duration
	rot                   []rot
	// copyDelay is added to each lookup that reads many keys.
	copyDelay time.Duration
	// runsHooks keeps the learners from replicating.
	runsHooks bool
	// diverged means that a test has made the stored keys wrong.
	diverged bool
	// checkpoint is the last saved result of Node.Checkpoint. rewound means that a recovery may have used one.
	checkpoint []byte
	rewound    bool
	// unsavedKeys is the value of process.replacedKeys at the last checkpoint.
	unsavedKeys []string

	// links lead to the other machines. The machine cannot reach the control plane until isolatedUntil.
	links         []link
	isolatedUntil time.Duration
	// staleUntil delays topologies, but not leases.
	staleUntil time.Duration
	// The store cannot be opened until brokenUntil.
	brokenUntil time.Duration
}

// process drives one engine, as package server does.
type process struct {
	*machine
	engine     *engine.Engine
	booted     time.Duration
	catchUpLog catchUpLogDisk
	dead       bool
	paused     bool
	// backlog has the inputs that arrived during a pause.
	backlog []func()

	// latest is the node's last topology. offered are those that the engine was given and may not have
	// applied yet, and view is the one that it has applied.
	latest, view *topology.Topology
	offered      []*topology.Topology
	leaseUntil   time.Duration
	// reportDue means that the control plane may lack the node's state. commandAt orders its commands.
	reportDue bool
	commandAt time.Duration
	reported  topology.Impairment

	// replacedKeys are the state keys of the accepted snapshots, and the layout key while its write is in flight.
	replacedKeys []string

	pullingLog, pullingStorage bool
	// wakeAt is the last Effects.WakeAt.
	wakeAt time.Duration
	// acknowledgedBatches is the number of storage batches that the engine knows to be written.
	acknowledgedBatches int
	// recoveredBytes bounds the size of the recovered entries that are not applied yet.
	recoveredBytes int
	// waiting are the requests that need a later topology. inFlight are the submitted ones.
	waiting, inFlight []*exchange
	// lookups is the number of lookups in flight.
	lookups int
	// joins counts the requests to add a follower to the in-sync set.
	joins map[joinWindow]int
	// comparisons are those that the engine has not completed.
	comparisons []*compare.Comparison
}

func (m *machine) format() {
	m.store = store{images: []image{nil}}
	m.older = nil
	m.rot = nil
	m.checkpoint = nil
	m.current = nil
	m.remaining = m.sim.segmentBytes
}

// wipe destroys the data on the disk.
func (m *machine) wipe() {
	m.format()
	m.wiped = true
}

func (m *machine) boot() {
	s := m.sim
	if m.process != nil {
		return
	}
	if !m.openStore() {
		s.after(planInterval, m.boot)
		return
	}
	s.logf("%s boots", m.id)
	m.incarnation++
	if m.hasHole(allKeys) {
		s.count(holeSurvivesRestart)
	}
	p := &process{machine: m, booted: s.now, acknowledgedBatches: m.store.written()}
	p.catchUpLog = catchUpLogDisk{sim: s, files: make(map[uint64][]byte)}
	var recovery replication.Recovery
	for _, batch := range slices.Concat(m.older, m.current) {
		p.must(recovery.Replay(batch))
	}
	p.loadCheckpoint(&recovery)
	config := engine.Config{
		Replication: replication.Config{
			NodeID: m.id, HasLease: p.hasLease, Volatile: s.volatile,
			SlowThreshold: cmp.Or(s.slowThreshold, 10*ms),
			BusyCallers:   cmp.Or(s.busyCallers, rounds.DefaultBusyCallers),
			SegmentBytes:  s.segmentBytes, RetainBytes: s.retainBytes,
			LeaseVersion: func() uint64 { return p.latest.Version },
			MayCopy:      func(int, uint64) bool { return !m.runsHooks },
		},
		Tables: tablestate.Config{QueueBytes: s.queueBytes, CacheBytes: s.cacheBytes},
	}
	var err error
	p.engine, err = engine.Recover(config, &recovery, rottenReader{m.store.current(), p}, m.remaining)
	p.must(err)
	if recovery.HasDropMarkers() {
		p.saveCheckpoint()
	}
	p.recoveredBytes = p.engine.Status().UnappliedBytes
	m.process = p
	s.checkRecovery(p)
	p.after(0, func() { p.engine.Replication.Lag().Disk().SetFull(m.diskFull) })
	p.after(s.between(0, uptime.TickInterval), p.tick)
	for _, other := range s.machines {
		if other != m {
			m.reconnect(other)
			other.reconnect(m)
		}
	}
}

// crash cuts the power. Storage keeps any prefix of the batches that it has not flushed.
func (m *machine) crash() {
	s := m.sim
	if m.process == nil {
		return
	}
	m.process.dead = true
	m.process = nil
	kept := pick(s, 0, s.random.IntN(len(m.store.images)), len(m.store.images)-1)
	s.logf("%s crashes and keeps %d of %d storage batches", m.id, kept, len(m.store.images)-1)
	m.store = store{images: []image{m.store.images[kept]}}
	if s.volatile {
		m.format()
	}
}

func (m *machine) pause(d time.Duration) {
	p := m.process
	if p == nil || p.paused {
		return
	}
	m.sim.logf("%s pauses for %v", m.id, d)
	p.paused = true
	m.sim.after(d, func() {
		p.paused = false
		backlog := p.backlog
		p.backlog = nil
		for _, run := range backlog {
			p.input(run)
		}
	})
}

func (m *machine) setDiskFull(full bool) {
	m.sim.logf("%s disk full: %v", m.id, full)
	m.diskFull = full
	m.sim.diskWasFull = m.sim.diskWasFull || full
	if p := m.process; p != nil {
		p.after(0, func() { p.engine.Replication.Lag().Disk().SetFull(full) })
	}
}

func (p *process) must(err error) {
	if err != nil {
		p.sim.failf("%s: %v", p.id, err)
	}
}

// after schedules an input, unless the process crashes first.
func (p *process) after(d time.Duration, run func()) { p.sim.schedule(d, p, run) }

// afterDisk is after for a step that blocks until the time stuck.
func (p *process) afterDisk(stuck, d time.Duration, run func()) {
	p.after(max(stuck-p.sim.now, 0)+d, run)
}

func (p *process) input(run func()) {
	switch {
	case p.dead:
	case p.paused:
		p.backlog = append(p.backlog, run)
	default:
		p.engine.Advance(p.sim.now - p.booted)
		p.engine.Tables.SetWallTime(p.wallTime())
		run()
		p.startEffects()
	}
}

func (p *process) tick() {
	p.after(uptime.TickInterval, p.tick)
	p.sim.checkWaitingOperations(p)
	p.sim.checkProgress(p)
	p.updateDamage()
	p.updateCatchUpLogSpace()
	p.engine.Replication.Rounds().SetCPUUtilization(1 - p.sim.idleCPU)
	p.tickEngine()
	p.contactControl()
}

func (p *process) startEffects() {
	s := p.sim
	effects := p.engine.TakeEffects()
	s.story.tellEffects(p, &effects)
	p.setWakeTimer(effects.WakeAt)
	if effects.StateChanged {
		p.updateView()
		p.report()
	}
	for _, op := range effects.Completed {
		p.respond(op.Context.(*exchange))
	}
	for _, lookup := range effects.Lookups {
		p.runLookup(lookup)
	}
	for _, id := range effects.Peers {
		p.after(s.delay(10*us, 5*ms), func() { p.sendPackets(s.machine(id)) })
	}
	if effects.LogReady && !p.pullingLog {
		p.pullingLog = true
		p.after(s.delay(10*us, 5*ms), p.writeLog)
	}
	if effects.StorageReady && !p.pullingStorage {
		p.pullingStorage = true
		if p.storagePause > 0 {
			p.engine.Replication.Lag().Disk().ObservePacing()
		}
		p.after(p.storagePause+s.delay(10*us, 5*ms), p.writeStorage)
	}
	if effects.Flush {
		batches := p.acknowledgedBatches
		p.afterDisk(max(p.writesStuck, p.flushesStuck), s.delay(2*ms, 500*ms), func() {
			s.logf("%s has flushed", p.id)
			p.store.flush(batches)
			p.saveCheckpoint()
			p.engine.Replication.Flushed()
		})
	}
	p.startReplicaWork(&effects)
	p.startScrubWork(&effects)
	p.startRepairWork(&effects)
	p.startCatchUpWork(&effects)
}

func (p *process) setWakeTimer(at time.Duration) {
	s := p.sim
	wait := p.booted + at - s.now
	if at != 0 && wait <= 0 {
		s.failf("%s sets a timer that has expired %v ago", p.id, -wait)
	}
	if at != 0 && at != p.wakeAt {
		s.wakeups++
		s.after(wait+s.delay(10*us, 5*ms), func() {
			if p.wakeAt == at {
				p.input(func() {})
			}
		})
	}
	p.wakeAt = at
}

func (p *process) startReplicaWork(effects *engine.Effects) {
	s := p.sim
	for _, snapshot := range effects.Snapshots {
		p.afterDisk(p.readsStuck, s.snapshotQueueTime+s.delay(ms, 300*ms), func() { p.sendSnapshot(snapshot) })
	}
	for _, snapshot := range effects.Installs {
		p.install(snapshot)
	}
	for _, drop := range effects.Drops {
		p.saveCheckpoint()
		p.afterDisk(p.writesStuck, s.delay(ms, 500*ms), func() {
			s.logf("%s drops p%d", p.id, drop.Partition)
			p.replaceSpan(drop.Span, nil, holeDropped)
			p.after(s.delay(ms, 100*ms), func() {
				p.engine.Replication.SpanDeleted(drop)
				p.saveCheckpoint()
				p.engine.Replication.Dropped(drop)
			})
			p.crashSometimes()
		})
	}
	if effects.CheckLag {
		p.after(lag.CheckInterval, p.engine.Replication.Lag().Check)
	}
	for _, change := range effects.Requests {
		p.requestMembership(change)
	}
	for _, n := range effects.Notices {
		s.logf("%s notice %+v", p.id, n)
		s.notices = append(s.notices, notice{Notice: n, epoch: p.view.Partitions[n.Partition].Epoch})
		if n.Kind == replication.NoticeLostEntries && !s.lossy && !s.machine(n.Node).wiped {
			s.failf("%s reports lost entries, but no disk has lost any: %+v", p.id, n)
		}
	}
}

// crashSometimes aims a crash at the moments after a rare step.
func (p *process) crashSometimes() {
	s := p.sim
	if s.chance(s.aimedCrashes) {
		s.after(s.between(0, 3*ms), func() { s.restart(p.machine, s.between(0, 300*ms)) })
	}
}

func (p *process) runLookup(lookup replication.Lookup) {
	s := p.sim
	first := p.store.current()
	p.lookups++
	run := func() {
		reader := freshReader{images: []image{first, p.store.current()}[s.random.IntN(2):]}
		p.must(lookup.Run(rottenReader{&reader, p}))
		p.after(s.delay(20*us, 100*ms), func() {
			p.lookups--
			p.engine.Replication.LookupDone(lookup)
		})
	}
	if p.copyDelay > 0 && lookup.IsLong() {
		p.after(p.copyDelay, run)
	} else if s.chance(0.8) || !s.hold(p, run) {
		p.afterDisk(p.readsStuck, s.delay(20*us, 100*ms), run)
	}
}

func (p *process) writeLog() {
	s := p.sim
	p.pullingLog = false
	batch := p.engine.Replication.NextLogBatch()
	if batch == nil {
		return
	}
	if batch.Rotate {
		s.logf("%s rotates its log", p.id)
		p.older = nil
		p.crashSometimes()
	}
	s.logWrites++
	d := s.delay(300*us, 60*ms)
	if p.logDelay != nil {
		d += p.logDelay()
	}
	p.afterDisk(p.logStuck, d, func() {
		data := batch.AppendTo(nil)
		if batch.Rotate {
			// As in package wal, the new segment exists only together with its first batch.
			p.older = p.current
			p.current = nil
			p.remaining = s.segmentBytes
		}
		if len(data) > p.remaining {
			s.failf("%s writes a log batch of %d bytes, and only %d remain", p.id, len(data), p.remaining)
		}
		p.current = append(p.current, data)
		p.remaining = max(p.remaining-len(data)-logFrameBytes, 0)
		s.observeLogBatch(p.machine, data)
		s.story.tellLogBatch(p, data)
		p.after(s.delay(20*us, 10*ms), func() { p.engine.Replication.LogWritten(p.remaining) })
	})
}

func (p *process) writeStorage() {
	s := p.sim
	p.pullingStorage = false
	batch := p.engine.Replication.NextStorageBatch()
	if batch == nil {
		return
	}
	if batch.Flush {
		p.startReplacing(layoutKey)
	}
	p.afterDisk(p.writesStuck, s.delay(30*us, 60*ms), func() {
		if batch.Flush {
			p.saveCheckpoint()
		}
		s.observeStorageBatch(p.machine, batch)
		w := writer{slices.Clone(p.store.current())}
		p.must(batch.WriteTo(&w))
		p.store.images = append(p.store.images, w.image)
		if batch.Flush {
			p.crashSometimes()
		}
		p.after(s.delay(30*us, 60*ms), func() {
			p.acknowledgedBatches = p.store.written()
			if batch.Flush {
				s.logf("%s has changed its layout", p.id)
				p.store.flush(p.store.written())
			}
			p.engine.Replication.StorageWritten()
			if batch.Flush {
				p.finishReplacing(layoutKey)
				p.saveCheckpoint()
			}
			if !batch.Flush && p.acknowledgedBatches%8 == 0 {
				s.checkMemory(p)
			}
		})
	})
}
