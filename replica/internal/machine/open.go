package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// Records
//
// Suppose that the manifest records command 700, and that a new build has renamed the field that holds the index. Its
// machine opens at 0. The applier believes the record: it reports a fault and changes nothing, so a rollback recovers.
//
// An engine that has lost what it had synced looks the same. Its replica heals as after any fault, with the snapshot of
// another one. The faulty build cannot do that, because it does not open that snapshot at the right command either.

// misreportError says that a machine does not open at the command that its state should have.
func misreportError(last, recorded uint64) error {
	return fmt.Errorf("it opens at command %d, but was saved at %d: roll back the build, or fix what it saves: "+
		"it must include what Applied returns", last, recorded)
}

// openInto opens the state in a directory, and returns its last command, which must be one that the header allows. The
// caller has to close an instance that it finds in opened, even after an error or a panic.
func (m *machine) openInto(opened *Instance, path string, header *statedir.Header) (last uint64, err error) {
	instance, err := m.Open(path)
	if err != nil {
		return 0, err
	}
	*opened = instance
	last, err = instance.Applied()
	if err == nil && (last < header.Index || (header.Limit != 0 && last >= header.Limit)) {
		err = misreportError(last, header.Index)
	}
	return last, err
}

var errOtherChecksum = errors.New("its Checksum is not that of the machine that has saved it: " +
	"roll back the build, or make save and open keep the whole state")

// useOnce is openInto for an instance that it passes to use, and closes again. It returns a panic as an error.
func (m *machine) useOnce(
	path string, header *statedir.Header, use func(opened Instance, last uint64) error,
) (last uint64, err error) {
	err = guard.Isolate(func() (err error) {
		var instance Instance
		defer func() {
			if instance != nil {
				err = errors.Join(err, instance.Close())
			}
		}()
		if last, err = m.openInto(&instance, path, header); err != nil {
			return err
		}
		return use(instance, last)
	})
	return last, err
}

// probe checks that a state opens, and has the header's StopChecksum, if there is one.
func (m *machine) probe(path string, header *statedir.Header) (last uint64, err error) {
	return m.useOnce(path, header, func(instance Instance, last uint64) error {
		if !m.canTest(header) || last != header.Index {
			return nil
		}
		var sum uint64
		err := guard.Isolate(func() (err error) { sum, err = instance.Checksum(); return err })
		if err != nil || sum != header.StopChecksum {
			return errors.Join(errOtherChecksum, err)
		}
		return nil
	})
}

// canTest reports whether a header has a StopChecksum that this build should reproduce.
func (m *machine) canTest(header *statedir.Header) bool {
	return m.Checksums && header.StopChecksum != 0 && header.ChecksumVersion == m.ChecksumVersion
}

// openInstance opens the current state of the directory. If a graceful stop has saved that and it is unusable,
// openInstance tries the checkpoint before it. The manifest stays as it is, because the fault may be in this build.
func (a *applier) openInstance() error {
	manifest := a.dir.Manifest()
	if manifest.Previous == nil {
		return a.openCheckpoint(manifest)
	}
	err := guard.Isolate(func() error { return a.openCheckpoint(manifest) })
	// An engine with Sync has only one directory. If it finds no index there, it may still find its data, and a replay
	// would apply every command twice.
	mayReplay := !a.machine.Syncs || (a.open != nil && a.last != 0 && a.last < manifest.Index)
	if err == nil || !mayReplay || a.ctx.Err() != nil || errors.Is(err, version.ErrIncompatible) {
		return err
	}
	a.manager.logger.Warn("a state machine cannot use the checkpoint of its last stop, and tries the previous one",
		a.logAttrs("error", err)...)
	a.close()
	return a.openCheckpoint(manifest.Previous)
}

// openCheckpoint opens the state that a manifest describes.
func (a *applier) openCheckpoint(manifest *statedir.Manifest) error {
	path := filepath.Join(a.dir.Path(), manifest.Dir)
	var err error
	if !a.machine.Syncs {
		// A machine that never syncs may leave anything behind, so it never runs in the only copy.
		a.update(func() { a.workBytes = manifest.Bytes() })
		path, err = a.temps.copyState(path, manifest.Header)
		a.workPath = path
		if lacksRoom(err) {
			return fmt.Errorf("%w to open a copy of the state: add disk space: %w", errNoRoom, err)
		}
	} else if manifest.Files != nil {
		err = a.amendHeader(func(header *statedir.Header) { header.Files = nil })
	}
	if err != nil {
		return err
	}
	err = a.call("open", func() (err error) {
		a.last, err = a.machine.openInto(&a.open, path, &manifest.Header)
		return err
	})
	if err != nil {
		return err
	}
	record := a.dir.Manifest()
	a.openedBehind = a.last < record.Index
	a.seen, a.hasFit, a.needsPrune = a.last, false, manifest.NeedsPrune
	a.update(func() {
		a.applied, a.hasCaughtUp = a.last, false
		a.log.fits = a.log.fits && a.last == record.Index // Otherwise only the manifest is known to fit.
		a.results.forgetAfter(a.last)
		a.comparer.hashes = nil
	})
	a.checkpoints.reset(a.last > record.Regular().Index)
	a.checkpoints.bytes = manifest.LogBytes
	if (a.machine.Syncs && record.Limit != 0) || (record.StopChecksum != 0 && !record.HasResumed) {
		return a.amendHeader(func(header *statedir.Header) {
			if header.HasResumed = header.StopChecksum != 0; a.machine.Syncs {
				header.Limit = 0
			}
		})
	}
	return nil
}

// close ends the instance, if there is one. It waits for reads and snapshots, which use it.
func (a *applier) close() {
	a.withdrawInstance()
	if a.open != nil {
		if err := a.closeInstance(); err != nil {
			a.manager.logger.Warn("closing a state machine failed", a.logAttrs("error", guard.WithStack(err))...)
		}
		a.open = nil
	}
	a.endStep()
	a.checkpoints.abandon()
	a.temps.remove(a.workPath)
	a.workPath = ""
	a.update(func() { a.workBytes = 0 })
}

func (a *applier) closeInstance() error {
	if err := a.excludeReads(context.WithoutCancel(a.ctx)); err != nil {
		return err
	}
	a.access.Release(exclusive)
	a.beginStep("Close, or a save function before it,", a.machine.slowStepTimeout())
	a.snapshots.Wait()
	return guard.Isolate(a.open.Close)
}

// loadDir reads the directory in the first session.
func (a *applier) loadDir() error {
	if a.dir != nil {
		return nil
	}
	path := a.machine.replicaPath(a.partition)
	dir, err := statedir.Open(path)
	if errors.Is(err, statedir.ErrCorrupt) {
		a.manager.logger.Warn("a state machine's directory is unusable, and the node replaces it",
			a.logAttrs("error", err)...)
	} else if err != nil {
		return err
	}
	if manifest := dir.Manifest(); manifest != nil && manifest.Created < a.machine.droppedAt {
		if err := statedir.Remove(path); err != nil {
			return err
		}
		return a.loadDir()
	}
	if dir.Manifest() == nil {
		if err := dir.SetAside("its manifest is missing or damaged"); err != nil {
			return err
		}
	}
	a.dir = dir
	a.publishState()
	return nil
}

func (a *applier) hasState() bool { return a.dir != nil && a.dir.Manifest() != nil }

// publishState shows the other goroutines the manifest.
func (a *applier) publishState() {
	manifest := cmp.Or(a.dir.Manifest(), &statedir.Manifest{})
	synced := manifest.Regular().Index
	if !a.machine.isDeclared() {
		synced = manifest.Index // No regular checkpoint is going to follow.
	}
	a.bytes.Store(max(a.bytes.Load(), manifest.Bytes())) // The janitor may not have measured a new state yet.
	a.update(func() {
		a.state, a.synced, a.savedBytes = manifest.State, synced, manifest.Bytes()
		a.state.Checks = a.underThisBuild(manifest.Checks)
		a.hasSavedChecksum = a.machine.canTest(&manifest.Header)
	})
}

// amendHeader durably changes the description of the current state.
func (a *applier) amendHeader(change func(*statedir.Header)) error {
	if err := a.ctx.Err(); err != nil {
		return err
	}
	header := a.dir.Manifest().Header
	change(&header)
	defer a.publishState()
	return a.dir.Update(header)
}

// commitState makes a durable temporary directory the current state.
func (a *applier) commitState(temp string, header statedir.Header) error {
	if err := a.ctx.Err(); err != nil {
		return err
	}
	defer a.publishState()
	return a.dir.Commit(temp, header, a.machine.record.Created)
}
