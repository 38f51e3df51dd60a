package engine

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// A primary cannot evict its own replica. If its disk is slow, stuck or full, it reports an impairment instead. The
// cluster then moves its primary roles, and the other primaries evict it.
const (
	// storageTimeout is how long storage may block before the node reports a stuck disk.
	storageTimeout = 1500 * time.Millisecond
	// The report of a slow or stuck disk outlasts the fault by minImpairment. The time doubles with each relapse, up
	// to maxImpairment. It starts at the minimum again after the disk has been healthy for maxImpairment.
	minImpairment = 4 * time.Second
	maxImpairment = 64 * time.Second
)

// diskHealth is what this node knows about the speed of its own disk.
type diskHealth struct {
	// lagRecord has the lag of the replicas that this node is the primary of. limit is the last one that they exceeded.
	lagRecord
	limit time.Duration
	// impairment ends at impairedUntil, which is holdTime after the last sign of the fault.
	impairment    topology.Impairment
	impairedUntil timestamp
	holdTime      time.Duration
}

// impair starts or extends the report of an impairment. Within one report, the reason can only get worse.
func (e *Engine) impair(reason topology.Impairment) {
	disk := &e.disk
	if disk.impairment == topology.ImpairmentNone {
		if e.uptime-disk.impairedUntil > maxImpairment {
			disk.holdTime = 0
		}
		disk.holdTime = min(max(2*disk.holdTime, minImpairment), maxImpairment)
	}
	disk.impairedUntil = e.uptime + disk.holdTime
	if disk.impairment != reason && disk.impairment != topology.ImpairmentDiskStuck {
		disk.impairment = reason
		e.effects.StateChanged = true
	}
}

// checkDiskLag reports a slow disk if this node's lag is high. A local replica has just exceeded limit.
func (e *Engine) checkDiskLag(limit time.Duration) {
	e.disk.limit = limit
	if e.disk.lag >= replicaLagTimeout || e.disk.isAlwaysLate(e.uptime) {
		e.impair(topology.ImpairmentDiskSlow)
	}
}

// measureLogWrite extends the report of a slow disk. An impaired node has transferred its roles, so it has no samples.
// A sample spans up to two log writes, so the node would be late again if one write takes over half of the limit.
func (e *Engine) measureLogWrite(started timestamp) {
	if elapsed := e.uptime - started; e.disk.impairment == topology.ImpairmentDiskSlow && 2*elapsed > e.disk.limit {
		e.disk.lag += elapsed
		e.checkDiskLag(e.disk.limit)
	}
}

// excludeFromDiskTime removes a gap between two inputs from the measurements of this node's own disk. The process
// did not run during the gap, so it could neither start its I/O nor report the results.
func (e *Engine) excludeFromDiskTime(gap time.Duration) {
	e.storage.lookupProgress += gap
	if batch := e.storage.inFlight; batch != nil {
		batch.started += gap
	}
	if batch := e.wal.inFlight; batch != nil {
		batch.started += gap
	}
}

// isStorageStuck reports whether a write or a read of storage has blocked for storageTimeout.
func (e *Engine) isStorageStuck() bool {
	batch := e.storage.inFlight
	writeStuck := batch != nil && !batch.Flush && e.uptime-batch.started >= storageTimeout
	readStuck := e.storage.lookups > 0 && e.uptime-e.storage.lookupProgress >= storageTimeout
	return writeStuck || readStuck
}

// checkOwnHealth detects a stuck disk, and ends the report of an impairment.
func (e *Engine) checkOwnHealth() {
	logStuck := e.wal.inFlight != nil && e.uptime-e.wal.inFlight.started >= replicaLagTimeout
	switch {
	case e.isStorageStuck() || (logStuck && e.isBehindOtherNodes()):
		e.impair(topology.ImpairmentDiskStuck)
	case e.disk.impairment != topology.ImpairmentNone && e.uptime >= e.disk.impairedUntil:
		e.disk.impairment = topology.ImpairmentNone
		e.effects.StateChanged = true
	}
}

// isBehindOtherNodes reports whether this node is impaired, was late as a primary, or is out of an in-sync set.
// A disk that all nodes share can block every log, so a node blames its own log only then.
func (e *Engine) isBehindOtherNodes() bool {
	if e.disk.impairment != topology.ImpairmentNone || e.disk.isQuarantined(e.uptime) {
		return true
	}
	isOut := func(p *topology.Partition) bool {
		return e.isCatchingUp(p) && (p.Move == nil || p.Move.To != e.config.NodeID)
	}
	return e.topology != nil && slices.ContainsFunc(e.topology.Partitions, isOut)
}

// SetDiskFull reports whether storage is too full for writes that add data.
func (e *Engine) SetDiskFull(full bool) {
	e.effects.StateChanged = e.effects.StateChanged || full != e.diskFull
	e.diskFull = full
}

// Impairment returns the impairment that the driver should report to the cluster.
func (e *Engine) Impairment() topology.Impairment {
	if e.diskFull {
		return topology.ImpairmentDiskFull
	}
	return e.disk.impairment
}
