package machine

import (
	"errors"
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

// checkpoints is the applier's state of its checkpoints.
type checkpoints struct {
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
}

// savedSnapshot is a durable snapshot in a temporary directory, or an error.
type savedSnapshot struct {
	path   string
	header statedir.Header
	took   time.Duration
	err    error
	// returned is nil unless path is the state itself; see applier.exportInPlace. Closing it releases that.
	returned chan struct{}
}

// reset starts to count again. hasUnsynced means that the instance has commands that are not durable.
func (c *checkpoints) reset(hasUnsynced bool) {
	c.bytes, c.applyTime, c.dueAt = 0, 0, time.Time{}
	if hasUnsynced {
		c.setDue(syncInterval)
	}
}

func (c *checkpoints) setDue(after time.Duration) {
	c.dueAt = time.Now().Add(after)
	if c.timer == nil {
		c.timer = time.NewTimer(after)
	}
	c.timer.Reset(after)
}

// alarm returns a channel that fires at dueAt.
func (c *checkpoints) alarm() <-chan time.Time {
	if c.dueAt.IsZero() {
		return nil
	}
	return c.timer.C
}

func (c *checkpoints) count(bytes int, took time.Duration) {
	c.bytes += int64(bytes)
	c.applyTime += took
	if c.dueAt.IsZero() {
		c.setDue(syncInterval)
	}
}

// abandon drops the snapshot in progress, whose save function has returned.
func (c *checkpoints) abandon(remove func(path string)) {
	if c.saving != nil {
		remove((<-c.saving).path)
		c.saving = nil
	}
	c.reset(false)
}

// checkpointIfDue starts a checkpoint if the state needs one.
func (a *applier) checkpointIfDue() error {
	c, manifest := &a.checkpoints, a.dir.Manifest()
	if a.last == manifest.Regular().Index || a.last < manifest.Index || c.saving != nil || a.isReplacing.Load() {
		return a.ctx.Err()
	}
	a.mu.Lock()
	awaitsRetry := a.failedSave != nil
	// A replica below the floor may not join the in-sync set.
	isAwaited := max(a.log.floor, a.wantedCheckpoint) > a.synced
	a.mu.Unlock()
	if a.machine.Syncs {
		if isAwaited || c.bytes >= a.machine.checkpointBytes() || !time.Now().Before(c.dueAt) {
			return a.checkpointNow()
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
		return a.startSnapshot(a.manager.saves.releaser())
	default:
		c.setDue(slotRetryInterval)
		return a.ctx.Err()
	}
}

// checkpointNow makes the state durable up to the last command.
func (a *applier) checkpointNow() error {
	if record := a.dir.Manifest().Index; a.last < record {
		return misreportError(a.last, record)
	}
	if a.machine.Syncs {
		if err := a.besideReads(func() error { return a.callWithin("Sync", a.open.Sync) }); err != nil {
			return err
		}
		defer a.checkpoints.reset(false)
		return a.updateState(a.currentHeader())
	}
	if err := a.awaitSnapshots(); err != nil {
		return err
	}
	if err := a.startSnapshot(func() {}); err != nil {
		return err
	}
	return a.awaitSnapshots()
}

// callWithin is call for a step that delays commands in the usual course of things, and so must be as fast as one.
func (a *applier) callWithin(name string, f func() error) error {
	return a.call(name, func() error {
		a.beginStep(name, 0, a.machine.ApplyTimeout)
		return f()
	})
}

// currentState describes the open instance.
func (a *applier) currentState() statedir.State {
	state := a.dir.Manifest().State
	state.Index = a.last
	state.NeedsPrune = a.needsPrune
	return state
}

// currentHeader describes a checkpoint of the open instance, without its files.
func (a *applier) currentHeader() statedir.Header {
	header := statedir.Header{State: a.currentState()}
	if !a.checkpoints.isForStop {
		return header
	}
	manifest := a.dir.Manifest()
	previous := *manifest.Regular()
	if a.machine.Syncs && a.last > manifest.Index {
		previous.Limit = manifest.Index + 1 // That is where the directory opens if this Sync has had no effect.
	}
	header.Previous, header.LogBytes, header.Limit = &previous, a.checkpoints.bytes, a.last+1
	return header
}

// awaitSnapshots waits for all save functions, and commits the checkpoint among them.
func (a *applier) awaitSnapshots() error {
	err := a.call("a snapshot's save function", func() error {
		a.snapshots.Wait()
		return nil
	})
	if err != nil || a.checkpoints.saving == nil {
		return err
	}
	return a.commitSnapshot(<-a.checkpoints.saving)
}

// startSnapshot begins the checkpoint of a machine without Sync. It calls release when that has ended.
func (a *applier) startSnapshot(release func()) error {
	saving := make(chan savedSnapshot, 1)
	err := a.snapshot(func(saved savedSnapshot) {
		defer release()
		if saved.err == nil {
			// The log is about to depend on this snapshot, so a mistake in writing it must show now.
			_, saved.err = a.tryOpen(saved.path, &saved.header)
		}
		if saved.err == nil {
			saved.err = statedir.Sync(saved.path)
		}
		saving <- saved
	})
	if err != nil {
		release()
		return err
	}
	a.checkpoints.saving = saving
	a.checkpoints.reset(false)
	return nil
}

// finishCheckpoint is commitSnapshot for a checkpoint that nothing waits for, so that its failure stops nothing.
func (a *applier) finishCheckpoint(saved savedSnapshot) error {
	if err := a.commitSnapshot(saved); saved.err == nil {
		return err
	}
	a.noteFailedSave(saved.err)
	a.checkpoints.bytes += max(a.machine.checkpointBytes(), a.dir.Manifest().Bytes()) // It is still due.
	return nil
}

func (a *applier) commitSnapshot(saved savedSnapshot) error {
	a.checkpoints.saving = nil
	a.checkpoints.saveTime = saved.took
	defer a.removeTemp(saved.path)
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
	err := a.besideReads(func() error {
		a.beginStep("Snapshot", 0, a.machine.ApplyTimeout)
		if err := guard.Isolate(func() error { save = a.open.Snapshot(); return nil }); err != nil {
			save = func(string) error { return err }
		}
		a.endStep()
		return nil
	})
	if err != nil {
		return err
	}
	saved, dir := savedSnapshot{header: a.currentHeader()}, a.dir
	a.snapshots.Add(1)
	a.runningSaves.Add(1)
	detach(func() {
		started := time.Now()
		// The function runs even for a replica that has ended, because it may have to release something.
		saved.path, saved.err = dir.NewTemp()
		if saved.err == nil {
			saved.err = a.runSave(save, saved.path)
		}
		a.runningSaves.Add(-1)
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

// copyState copies a directory that nothing writes to into a temporary one. The caller owns the result even after an
// error. It may be called concurrently with the applier.
func (a *applier) copyState(path string, header statedir.Header) (temp string, err error) {
	if header.Files == nil {
		if header.Files, err = statedir.Scan(path); err != nil {
			return "", err
		}
	}
	if temp, err = a.newTemp(); err != nil {
		return "", err
	}
	return temp, statedir.NewArchive(path, header).CopyTo(temp)
}

func (a *applier) newTemp() (string, error) {
	if err := a.ctx.Err(); err != nil {
		return "", err
	}
	return a.dir.NewTemp()
}

// tryOpen checks that the application can open a snapshot, at a command that the header allows. It returns the
// snapshot's last command. A machine with Sync may change the files, so tryOpen then removes them from the header.
// It may be called concurrently with the applier.
func (a *applier) tryOpen(path string, header *statedir.Header) (last uint64, err error) {
	if err := a.machine.checkVersion(header.Version()); err != nil {
		return 0, err
	}
	if a.machine.Syncs {
		header.Files = nil
	} else {
		path, err = a.copyState(path, *header)
		defer a.removeTemp(path)
		if err != nil {
			return 0, err
		}
	}
	err = guard.Isolate(func() (err error) {
		instance, err := a.machine.Open(path)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, instance.Close()) }()
		last, err = instance.Applied()
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("open the snapshot: %w", guard.WithStack(err))
	}
	if err := checkApplied(header, last); err != nil {
		return 0, fmt.Errorf("open the snapshot: %w", err)
	}
	header.Limit = last + 1
	return last, nil
}
