package machine

import (
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// Checkpoints
//
// A checkpoint makes the state durable up to some command, so that the primary can trim the log. Suppose that a SQLite
// machine has applied 1 MiB of commands since its last one. The applier calls Sync, and writes the index into the
// manifest. Only then does the node report it.
//
// A machine in memory has no Sync, so the applier saves a snapshot instead, while commands continue. That costs as
// much as the state is large. A state of 300 MB is therefore saved after 300 MB of commands, which at most doubles the
// bytes that the machine writes.

const (
	// syncInterval is how long a command may remain in the log of a quiet machine that has Sync.
	syncInterval = time.Minute
	// A machine without Sync also saves a snapshot when a replay would take minReplayTime, and replayFactor times as
	// long as the last save.
	minReplayTime = 10 * time.Second
	replayFactor  = 10
	// slotRetryInterval is the pause of a checkpoint that waits for those of other replicas.
	slotRetryInterval = 100 * time.Millisecond
)

// checkpointer decides when the open instance needs a checkpoint, and takes it. Only the applier calls it.
type checkpointer struct {
	applier *applier
	// bytes and applyTime describe the commands since the last checkpoint began.
	bytes     int64
	applyTime time.Duration
	// dueAt is when a machine with Sync needs the next checkpoint, or when one without it tries again to get a slot.
	dueAt time.Time
	timer *time.Timer
	// saveTime is how long the last snapshot took.
	saveTime time.Duration
	// saving delivers the snapshot in progress. It is nil if there is none.
	saving chan savedSnapshot
	// isForStop means that the next checkpoint is that of a graceful stop; see stop.go.
	isForStop bool
	// stopChecksum is the checksum that the snapshot of that stop must have, or 0.
	stopChecksum uint64
}

// savedSnapshot is a durable snapshot in a temporary directory, or an error.
type savedSnapshot struct {
	path   string
	header statedir.Header
	took   time.Duration
	err    error
	// returned is nil unless path is the state itself; see exportJob.runInPlace. Closing it releases that.
	returned chan struct{}
}

// reset starts to count again. hasUnsynced means that the instance has commands that are not durable.
func (c *checkpointer) reset(hasUnsynced bool) {
	c.bytes, c.applyTime, c.dueAt = 0, 0, time.Time{}
	if hasUnsynced {
		c.setDue(syncInterval)
	}
}

func (c *checkpointer) setDue(after time.Duration) {
	c.dueAt = time.Now().Add(after)
	if c.timer == nil {
		c.timer = time.NewTimer(after)
	}
	c.timer.Reset(after)
}

// alarm returns a channel that fires at dueAt.
func (c *checkpointer) alarm() <-chan time.Time {
	if c.dueAt.IsZero() {
		return nil
	}
	return c.timer.C
}

func (c *checkpointer) count(bytes int, took time.Duration) {
	c.bytes += int64(bytes)
	c.applyTime += took
	if c.dueAt.IsZero() {
		c.setDue(syncInterval)
	}
}

// abandon drops the snapshot in progress, whose save function has returned.
func (c *checkpointer) abandon() {
	if c.saving != nil {
		c.applier.temps.remove((<-c.saving).path)
		c.saving = nil
	}
	c.reset(false)
}

// startIfDue starts a checkpoint if the state needs one.
func (c *checkpointer) startIfDue() error {
	a := c.applier
	manifest := a.dir.Manifest()
	if a.last == manifest.Regular().Index || a.last < manifest.Index || c.saving != nil || a.copier.isReplacing.Load() {
		return a.ctx.Err()
	}
	a.mu.Lock()
	awaitsRetry := a.saver.failure != nil
	// A replica below the floor may not join the in-sync set. A checkpoint helps once it has got that far.
	isAwaited := max(a.log.floor, a.comparer.wantedCheckpoint) > a.synced && a.last >= a.log.floor
	isLogLong := c.bytes >= a.log.retainBytes()
	a.mu.Unlock()
	if manifest.Checks.IsSuspect() && !isAwaited && !isLogLong && !a.manager.server.Storage().Full() {
		return a.ctx.Err() // A rollback can still start from the last checkpoint.
	}
	if a.machine.Syncs {
		if isAwaited || c.bytes >= a.machine.checkpointBytes() || !time.Now().Before(c.dueAt) {
			return c.take()
		}
		return a.ctx.Err()
	}

	isLarge := c.bytes >= a.machine.checkpointBytes() && c.bytes >= manifest.Bytes()
	// A full disk gets only commands that delete, and they free its space only through a smaller snapshot.
	freesSpace := c.bytes > 0 && a.manager.server.Storage().Full() && !time.Now().Before(c.dueAt)
	isDue := isAwaited || isLarge || freesSpace || c.applyTime >= max(minReplayTime, replayFactor*c.saveTime)
	if !isDue || awaitsRetry {
		return a.ctx.Err()
	}
	select {
	case a.manager.saves <- struct{}{}:
		return c.startSnapshot(a.manager.saves.releaser())
	default:
		c.setDue(slotRetryInterval)
		return a.ctx.Err()
	}
}

// take makes the state durable up to the last command.
func (c *checkpointer) take() error {
	a := c.applier
	if record := a.dir.Manifest().Index; a.last < record {
		return misreportError(a.last, record)
	}
	if a.machine.Syncs {
		err := a.alongsideReads(func() error { return a.callWithin(a.machine.ApplyTimeout, "Sync", a.open.Sync) })
		if err != nil {
			return err
		}
		defer c.reset(false)
		return a.amendHeader(func(header *statedir.Header) { *header = c.currentHeader() })
	}
	if err := c.awaitSnapshots(); err != nil {
		return err
	}
	if err := c.startSnapshot(func() {}); err != nil {
		return err
	}
	return c.awaitSnapshots()
}

// currentHeader describes a checkpoint of the open instance, without its files.
func (c *checkpointer) currentHeader() statedir.Header {
	a := c.applier
	manifest := a.dir.Manifest()
	header := statedir.Header{State: manifest.State}
	header.Index, header.NeedsPrune = a.last, a.needsPrune
	if !c.isForStop {
		return header
	}
	previous := *manifest.Regular()
	if a.machine.Syncs && a.last > manifest.Index {
		previous.Limit = manifest.Index + 1 // That is where the directory opens if this Sync has had no effect.
	}
	header.Previous, header.LogBytes, header.Limit, header.StopChecksum = &previous, c.bytes, a.last+1, c.stopChecksum
	header.ChecksumVersion = a.machine.ChecksumVersion
	return header
}

// awaitSnapshots waits for all save functions, and commits the checkpoint among them.
func (c *checkpointer) awaitSnapshots() error {
	err := c.applier.call("a snapshot's save function", func() error {
		c.applier.snapshots.Wait()
		return nil
	})
	if err != nil || c.saving == nil {
		return err
	}
	return c.commitSnapshot(<-c.saving)
}

// startSnapshot begins the checkpoint of a machine without Sync. It calls release when that has ended.
func (c *checkpointer) startSnapshot(release func()) error {
	saving := make(chan savedSnapshot, 1)
	err := c.applier.snapshot(func(saved savedSnapshot) {
		defer release()
		if saved.err == nil {
			// The log is about to depend on this snapshot, so a mistake in writing it must show now.
			saved.err = c.applier.temps.verify(saved.path, &saved.header)
		}
		saving <- saved
	})
	if err != nil {
		release()
		return err
	}
	c.saving = saving
	c.reset(false)
	return nil
}

// finish is commitSnapshot for a checkpoint that nothing waits for, so that its failure stops nothing.
func (c *checkpointer) finish(saved savedSnapshot) error {
	a := c.applier
	if err := c.commitSnapshot(saved); saved.err == nil {
		return err
	}
	a.saver.noteFailure(saved.err)
	c.bytes += max(a.machine.checkpointBytes(), a.dir.Manifest().Bytes()) // It is still due.
	return nil
}

func (c *checkpointer) commitSnapshot(saved savedSnapshot) error {
	a := c.applier
	c.saving = nil
	c.saveTime = saved.took
	defer a.temps.remove(saved.path)
	if saved.err != nil {
		return fmt.Errorf("save a snapshot: %w", saved.err)
	}
	saved.header.Checks = a.dir.Manifest().Checks // They may have changed during the save.
	return a.commitState(saved.path, saved.header)
}

// snapshot calls Snapshot on the open instance. It then runs the save function and done on another goroutine, unless it
// returns an error. done owns the directory, even if saving has failed.
func (a *applier) snapshot(done func(savedSnapshot)) error {
	var save func(string) error
	err := a.alongsideReads(func() error {
		a.beginStep("Snapshot", a.machine.ApplyTimeout)
		if err := guard.Isolate(func() error { save = a.open.Snapshot(); return nil }); err != nil {
			save = func(string) error { return err }
		}
		a.endStep()
		return nil
	})
	if err != nil {
		return err
	}
	saved := savedSnapshot{header: a.checkpoints.currentHeader()}
	a.snapshots.Add(1)
	a.saver.running.Add(1)
	detach(func() {
		started := time.Now()
		// The function runs even for a replica that has ended, because it may have to release something.
		saved.path, saved.err = statedir.NewTemp(a.temps.dir)
		if saved.err == nil {
			saved.err = a.saver.run(save, saved.path)
		}
		a.saver.running.Add(-1)
		a.mu.Lock()
		saved.header.Limit = max(saved.header.Index, a.applied, a.step.index) + 1
		a.mu.Unlock()
		a.snapshots.Done()
		if saved.err == nil {
			saved.header.Files, saved.err = statedir.Scan(saved.path)
		}
		saved.took = time.Since(started)
		done(saved)
	})
	return nil
}
