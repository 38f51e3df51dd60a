package lag

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// storageTimeout is how long storage may block before the node reports a stuck disk.
	storageTimeout = 1500 * time.Millisecond
	// The report of a slow or stuck disk outlasts the fault by minImpairment. The time doubles with each relapse, up
	// to maxImpairment. It starts at the minimum again after the disk has been healthy for maxImpairment.
	minImpairment = 4 * time.Second
	maxImpairment = 64 * time.Second
)

// Disk is what this node knows about its own disk.
//
// A primary cannot remove its own replica from the in-sync set. Suppose each of its syncs takes 200 ms, and those of
// its followers take 2 ms. The node is then slow by the same rule as a follower, and reports a slow disk. The cluster
// moves its primary roles, and the new primaries remove it from their in-sync sets. The report ends 4 s after the last
// slow sync.
type Disk struct {
	monitor *Monitor
	isFull  bool

	// logWrite and storageWrite are the writes in flight.
	logWrite, storageWrite diskWork
	// reads counts the reads of storage in flight. readProgressAt is when one last finished, or the first one started.
	reads          int
	readProgressAt uptime.Time

	// impairment ends at impairedUntil, which is holdTime after the last sign of the fault.
	impairment    topology.Impairment
	impairedUntil uptime.Time
	holdTime      time.Duration
}

// diskWork times one write. The zero value means that none is in flight.
type diskWork struct {
	isRunning bool
	started   uptime.Time
}

// elapsed returns how long the write has been in flight, or 0.
func (d *Disk) elapsed(w diskWork) time.Duration {
	if !w.isRunning {
		return 0
	}
	return d.monitor.now() - w.started
}

// LogWriteStarted reports that the node has started to write its log.
func (d *Disk) LogWriteStarted() { d.logWrite = diskWork{isRunning: true, started: d.monitor.now()} }

// LogWriteFinished reports that the write is durable.
//
// A node with a slow disk has no primary roles and thus no samples, so its log writes stand in for them. A sample
// spans up to two of them.
func (d *Disk) LogWriteFinished() {
	if m := d.monitor; m.own.isSlow() {
		m.own.addWait(m.delay(2*d.elapsed(d.logWrite)), m.now())
		m.own.hasEvidence = true
	}
	d.logWrite = diskWork{}
}

// StorageWriteStarted reports that the node has started a write to storage that should not need the disk.
func (d *Disk) StorageWriteStarted() {
	d.storageWrite = diskWork{isRunning: true, started: d.monitor.now()}
}

// StorageWriteFinished reports that no write to storage is in flight.
func (d *Disk) StorageWriteFinished() { d.storageWrite = diskWork{} }

// ReadStarted reports that the node has started a read of storage. Many may be in flight.
func (d *Disk) ReadStarted() {
	if d.reads == 0 {
		d.readProgressAt = d.monitor.now()
	}
	d.reads++
}

// ReadFinished reports the end of one read.
func (d *Disk) ReadFinished() {
	d.reads--
	d.readProgressAt = d.monitor.now()
}

// Exclude removes a gap between two inputs from the measurements. The process did not run during the gap, so it could
// neither start its I/O nor report the results.
func (d *Disk) Exclude(gap time.Duration) {
	d.readProgressAt += gap
	d.logWrite.started += gap
	d.storageWrite.started += gap
}

// IsStorageStuck reports whether a write or the reads of storage have blocked for 1.5 s.
func (d *Disk) IsStorageStuck() bool {
	readsAreStuck := d.reads > 0 && d.monitor.now()-d.readProgressAt >= storageTimeout
	return readsAreStuck || d.elapsed(d.storageWrite) >= storageTimeout
}

// IsLogBlocked reports whether the log write in flight has taken so long that no primary should count on this node.
func (d *Disk) IsLogBlocked() bool { return d.elapsed(d.logWrite) > d.monitor.config.catchUpLatency() }

// SetFull reports whether storage is too full for writes that add data.
func (d *Disk) SetFull(isFull bool) {
	if isFull != d.isFull {
		d.isFull = isFull
		d.monitor.env.ImpairmentChanged()
	}
}

// Impairment returns what the node should report to the cluster.
func (d *Disk) Impairment() topology.Impairment {
	if d.isFull {
		return topology.ImpairmentDiskFull
	}
	return d.impairment
}

// Tick detects a stuck disk, and ends the report of an impairment. Call it every uptime.TickInterval.
func (d *Disk) Tick() {
	switch {
	case d.IsStorageStuck() || (d.elapsed(d.logWrite) >= Timeout && d.isSuspected()):
		d.impair(topology.ImpairmentDiskStuck)
	case d.impairment != topology.ImpairmentNone && d.monitor.now() >= d.impairedUntil:
		d.impairment = topology.ImpairmentNone
		d.monitor.env.ImpairmentChanged()
	}
}

// impair starts or extends the report of an impairment. Within one report, the reason can only get worse.
func (d *Disk) impair(reason topology.Impairment) {
	now := d.monitor.now()
	if d.impairment == topology.ImpairmentNone {
		if now-d.impairedUntil > maxImpairment {
			d.holdTime = 0
		}
		d.holdTime = min(max(2*d.holdTime, minImpairment), maxImpairment)
	}
	d.impairedUntil = now + d.holdTime
	if d.impairment != reason && d.impairment != topology.ImpairmentDiskStuck {
		d.impairment = reason
		d.monitor.env.ImpairmentChanged()
	}
}

// isSuspected reports whether this node is impaired, is late as a primary, or is out of an in-sync set.
// A disk that all nodes share can block every log, so a node blames its own log only then.
func (d *Disk) isSuspected() bool {
	m := d.monitor
	isLate := func(g *Group) bool { return g.own().sample.isOverdue() }
	if d.impairment != topology.ImpairmentNone || slices.ContainsFunc(slices.Collect(maps.Values(m.groups)), isLate) {
		return true
	}
	isOut := func(p *topology.Partition) bool {
		own := p.Replica(m.config.NodeID)
		return own != nil && own.CatchingUp() && (p.Move == nil || p.Move.To != m.config.NodeID)
	}
	return m.topology != nil && slices.ContainsFunc(m.topology.Partitions, isOut)
}
