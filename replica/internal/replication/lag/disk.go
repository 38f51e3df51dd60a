package lag

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// storageTimeout is how long storage may block before the node reports a stuck disk.
	storageTimeout = 1500 * time.Millisecond
	// reportTime is how long the report of a slow or stuck disk outlasts the last sign of the fault.
	reportTime = 4 * time.Second
	// maxLateWrites is the number of late log writes after which a copy no longer explains them. That takes at least
	// 1.5 s by default, and copies reach MaxRest in 0.6 s.
	maxLateWrites = 150
	// timelyWriteCredit is how many late log writes a timely one makes up for.
	timelyWriteCredit = 3
)

// Disk is what this node knows about its own disk.
//
// A primary cannot remove its own replica from the in-sync set. Suppose each of its syncs takes 200 ms, and those of
// its followers take 2 ms. The node is then slow by the same rule as a follower, and reports a slow disk. The cluster
// moves its primary roles, and the new primaries remove it from their in-sync sets. The report ends 4 s after the last
// slow sync.
//
// While a node sends or receives a copy, the others excuse its delays, because they cannot tell a slow disk from a full
// link. The node can. Its copies rest if commits suffer, and a sound disk is on time at least during those rests. If
// more than three of four log writes stay late, they count despite the copy. With syncs of 20 ms, that takes 3 s.
type Disk struct {
	// LogWrites, StorageWrites and Reads time the node's I/O. StorageWrites are those that should not need the disk.
	// They exclude the pauses with which storage slows its writer down, because a deliberate wait is no fault.
	LogWrites, StorageWrites, Reads Work

	monitor *Monitor
	isFull  bool
	// lateWrites counts the late log writes, less the credit for timely ones, from 0 to maxLateWrites.
	lateWrites int
	// The reports of a stuck and of a slow disk end at these times. reported is the last announced Impairment.
	stuckUntil, slowUntil uptime.Time
	reported              topology.Impairment
}

// Work times the operations of one kind. Many may be in flight.
type Work struct {
	inFlight int
	// blocked is the time since one of them last finished, or the first one started.
	blocked time.Duration
}

// Start reports the start of one operation.
func (w *Work) Start() { w.inFlight++ }

// Finish reports the end of one operation.
func (w *Work) Finish() { *w = Work{inFlight: w.inFlight - 1} }

// LogWriteFinished finishes one of LogWrites. A node with a slow disk has no primary roles and thus no samples, so its
// log writes stand in for them. A sample spans up to two of them. They also stand in for the samples that a copy
// should not have excused.
func (d *Disk) LogWriteFinished() {
	m := d.monitor
	copiesCanRest := !m.isHurried && !m.copiesOwnStore
	if m.delay(d.LogWrites.blocked) > m.catchUpTime && !d.IsPacing() && copiesCanRest {
		d.lateWrites = min(d.lateWrites+1, maxLateWrites)
	} else {
		d.lateWrites = max(d.lateWrites-timelyWriteCredit, 0)
	}
	canCompare := m.usualLatency > 0 && m.now()-m.storedAt < m.config.timeout()
	if m.own.isSlow() || (m.own.isCopying && d.lateWrites == maxLateWrites && canCompare) {
		m.own.addWait(m.delay(2*d.LogWrites.blocked), m.now())
		m.own.hasEvidence = true
	}
	d.LogWrites.Finish()
}

// Advance reports that time has passed. The caller leaves out a gap in which the process did not run, because it could
// then neither start its I/O nor report the results.
func (d *Disk) Advance(elapsed time.Duration) {
	for _, w := range [...]*Work{&d.LogWrites, &d.StorageWrites, &d.Reads} {
		if w.inFlight > 0 {
			w.blocked += elapsed
		}
	}
}

// IsStorageStuck reports whether a write or the reads of storage have blocked for 1.5 s.
func (d *Disk) IsStorageStuck() bool {
	return max(d.StorageWrites.blocked, d.Reads.blocked) >= storageTimeout
}

// IsLogBlocked reports whether the log write in flight has taken so long that no primary should count on this node.
func (d *Disk) IsLogBlocked() bool { return d.LogWrites.blocked > d.monitor.config.catchUpLatency() }

// ObservePacing reports that this node starts a pause, with which its storage slows writes down on purpose.
func (d *Disk) ObservePacing() { d.monitor.own.pacedUntil = d.monitor.now() + Timeout }

// IsPacing reports whether a recent pause explains this node's delays. It then says so with each acknowledgement.
func (d *Disk) IsPacing() bool {
	return d.monitor.now() < d.monitor.own.pacedUntil && !d.IsLogBlocked()
}

// SetFull reports whether storage is too full for writes that add data.
func (d *Disk) SetFull(isFull bool) { d.isFull = isFull }

// Impairment returns what the node should report to the cluster. Only Tick changes the result, so the caller never
// sees an impairment whose end is not announced.
func (d *Disk) Impairment() topology.Impairment { return d.reported }

func (d *Disk) diagnose() topology.Impairment {
	switch now := d.monitor.now(); {
	case d.isFull:
		return topology.ImpairmentDiskFull
	case now < d.stuckUntil:
		return topology.ImpairmentDiskStuck
	case now < d.slowUntil:
		return topology.ImpairmentDiskSlow
	case d.monitor.node(d.monitor.config.NodeID).isSlow():
		return topology.ImpairmentApplySlow
	}
	return topology.ImpairmentNone
}

// Tick detects a stuck disk, and announces a new Impairment. Call it every uptime.TickInterval.
func (d *Disk) Tick() {
	if d.IsStorageStuck() || (d.LogWrites.blocked >= Timeout && d.isSuspected()) {
		d.stuckUntil = d.monitor.now() + reportTime
	}
	if impairment := d.diagnose(); impairment != d.reported {
		d.reported = impairment
		d.monitor.env.ImpairmentChanged()
	}
}

// isSuspected reports whether this node is impaired, is late as a primary, or is out of an in-sync set.
// A disk that all nodes share can block every log, so a node blames its own log only then.
func (d *Disk) isSuspected() bool {
	m := d.monitor
	isLate := func(g *Group) bool { return g.own().sample.isOverdue() }
	if m.now() < max(d.stuckUntil, d.slowUntil) || slices.ContainsFunc(slices.Collect(maps.Values(m.groups)), isLate) {
		return true
	}
	isOut := func(p *topology.Partition) bool {
		own := p.Replica(m.config.NodeID)
		return own != nil && own.CatchingUp() && (p.Move == nil || p.Move.To != m.config.NodeID)
	}
	return m.topology != nil && slices.ContainsFunc(m.topology.Partitions, isOut)
}
