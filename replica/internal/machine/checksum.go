package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// Checksums
//
// A checksum reads the whole state, so it runs in a copy while commands continue:
//
//  1. Each replica saves a snapshot, and opens it. Suppose that they have the commands up to 900, 903 and 901. A common
//     start would not help, because the snapshot of a database may include later commands.
//  2. Each applies its log to the copy up to 903, and calls Checksum.
//  3. Each gets a verdict (package verdict), and records it.

var errLogMovedOn error = notReadyError{errors.New("a trim, a split or an upgrade has come between")}

// openCopy saves and opens a snapshot.
func (in *inspected) openCopy(ctx context.Context) (err error) {
	r := in.replica
	if !r.machine.Checksums {
		return errors.ErrUnsupported
	}
	if err := r.manager.checkRoom(r.bytes.Load()); err != nil {
		return err
	}
	if in.export, err = in.exportWhenReady(ctx); err != nil {
		in.answer.IsUnreadable = !isNotReady(err) && ctx.Err() == nil && !lacksRoom(err)
		return fmt.Errorf("save a snapshot: %w", err)
	}
	in.answer.Partitions, in.answer.Version = in.export.Partitions, in.export.Version()
	in.answer.Checks = in.export.Checks
	return in.readCopy("open the snapshot", func() (err error) {
		in.answer.Index, err = r.machine.openInto(&in.copy, in.export.path, &in.export.Header)
		return err
	})
}

// exportWhenReady takes a snapshot, and holds the log after it. It waits for the end of a restart or a failover.
func (in *inspected) exportWhenReady(ctx context.Context) (export *Export, err error) {
	r := in.replica
	started := time.Now()
	poll(ctx, func() bool {
		t := r.manager.host.Topology()
		r.mu.Lock()
		isReady, hasStopped := r.phase == PhaseApplying && !r.awaitsUpgradeLocked(t), r.faultLocked() != nil
		r.comparer.heldLog = new(r.synced)
		r.mu.Unlock()
		err = notReadyError{errors.New("it does not apply its log")}
		if isReady && !hasStopped {
			export, err = r.takeExport(ctx, exportRequest{})
		}
		return !isNotReady(err) || hasStopped || time.Since(started) >= logTimeout
	})
	return export, err
}

// readCopy runs application code that fails if the state is corrupt.
func (in *inspected) readCopy(name string, read func() error) error {
	if err := guard.Isolate(read); err != nil {
		in.answer.IsUnreadable = !lacksRoom(err)
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// dropCopy undoes openCopy. It may be repeated.
func (in *inspected) dropCopy() {
	in.replica.update(func() { in.replica.comparer.heldLog = nil })
	if in.copy != nil {
		_ = guard.Isolate(in.copy.Close) // Its files are about to be deleted.
	}
	if in.export != nil {
		in.export.Close()
	}
	in.copy, in.export = nil, nil
}

// computeChecksum brings the copy to a command, and calls Checksum.
func (in *inspected) computeChecksum(ctx context.Context, index uint64) error {
	r := in.replica
	defer in.dropCopy()
	for in.answer.Index < index {
		if !r.log.awaitRevision(ctx, index) || ctx.Err() != nil {
			return notReadyError{errors.New("its log is not current")}
		}
		if err := in.advanceCopy(index); err != nil {
			return err
		}
	}
	r.update(func() { r.comparer.heldLog = nil })
	return in.readCopy("Checksum", func() (err error) {
		in.answer.Sum, err = in.copy.Checksum()
		return err
	})
}

// advanceCopy applies a page of the log to the copy, but no command after an index.
func (in *inspected) advanceCopy(through uint64) error {
	var elements []format.Command
	view, err := in.replica.log.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
		elements, _, err = log.ReadCommands(iterator, in.answer.Index, pageBytes)
		return err
	})
	elements = slices.DeleteFunc(elements, func(c format.Command) bool { return c.Index > through })
	needsOtherState := func(c format.Command) bool {
		return c.Partitions > in.answer.Partitions || c.Version > in.answer.Version
	}
	hasGap := view.floor.Index > in.answer.Index || len(elements) == 0
	if err != nil || hasGap || slices.ContainsFunc(elements, needsOtherState) {
		return cmp.Or(err, errLogMovedOn)
	}
	in.answer.Index = elements[len(elements)-1].Index
	commands := slices.DeleteFunc(elements, func(c format.Command) bool { return !c.IsProposed() })
	for batch := range slices.Chunk(commands, maxBatchCommands) {
		err := in.copy.Batch(func() error {
			for _, command := range batch {
				command.Version = in.answer.Version
				if _, err := in.copy.Apply(command); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("apply the log to a snapshot: %w", err)
		}
	}
	return nil
}

// acceptVerdict records a verdict, and replaces the state if it says so.
func (in *inspected) acceptVerdict(ctx context.Context, v verdict.Verdict) error {
	r := in.replica
	in.dropCopy()
	if in.answer.Partitions == 0 {
		return errors.New("it has no snapshot") // The retries of the saver report and replace the state.
	}
	err := r.comparer.recordChecks(func(checks *verdict.Checks) {
		if r.copier.installed.Load() != in.copiesBefore {
			return
		}
		if checks.ChecksumDiffers = v.Difference; !v.NeedsCopy { // Otherwise it tries again if the copy fails.
			checks.Standing, checks.Rollout = v.Standing, v.Rollout
		}
		if checks.DoubtedAt <= in.answer.Index && r.durableState().Version() == in.answer.Version {
			checks.DoubtedAt = 0
		}
	})
	if err != nil || !v.NeedsCopy || r.copier.installed.Load() != in.copiesBefore {
		return err
	}
	return r.copier.replace(ctx, v.Right, nil)
}
