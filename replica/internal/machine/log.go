package machine

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// pageBytes is how much of the log an applier reads from storage at a time.
const pageBytes = 1 << 20

// errLogUnreadable means that the engine is replacing, splitting or repairing the log. It ends by itself.
var errLogUnreadable = errors.New("the log cannot be read at the moment")

// localLog reads the log of a replica from the engine, and keeps what is known about it.
type localLog struct {
	replica *replica
	// rewrites counts the changes other than appends and trims. Each makes the other fields unknown, under replica.mu.
	rewrites atomic.Uint64

	// replica.mu guards the rest.

	// fits means that the log continues the replica's state.
	fits   bool
	floor  uint64
	volume progress.Volume
}

// noteReplaced makes the applier compare its state with the log again.
func (l *localLog) noteReplaced() {
	r := l.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	l.rewrites.Add(1)
	l.fits = false
	l.floor = 0
	r.feed.interrupt()
	wakeup.Signal(r.wake)
}

func (l *localLog) noteChange(change format.Change) {
	r := l.replica
	if change.IsDiscard() {
		if index, ok := change.Skipped(); ok {
			r.skips.noteSkipped(index)
		}
		l.noteReplaced()
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if command, ok := change.Command(); ok {
		if !r.machine.isDeclared() {
			l.volume.Add(command.Index, command.Size(), r.machine.checkpointBytes())
		}
		if r.feed.add(command) {
			wakeup.Signal(r.wake)
		}
	} else if floor, ok := change.Floor(); ok {
		l.raiseFloorLocked(floor.Index)
		if floor.Index > r.synced {
			wakeup.Signal(r.wake)
		}
	}
}

func (l *localLog) raiseFloorLocked(floor uint64) {
	l.floor = max(l.floor, floor)
	l.volume.Trim(floor)
}

// continuesState returns localLog.fits.
func (l *localLog) continuesState() bool {
	l.replica.mu.Lock()
	defer l.replica.mu.Unlock()
	return l.fits
}

// retainBytes returns how much of the log the primary keeps for replicas outside the in-sync set. Up to the size of the
// state, a replay is cheaper than a copy.
func (l *localLog) retainBytes() int64 {
	return max(l.replica.machine.RetainBytes, l.replica.bytes.Load())
}

func (l *localLog) isFullLocked() bool {
	return l.volume.Bytes() > logLimitFactor*l.retainBytes()+logLimitMargin
}

// logView describes the local log at one moment.
type logView struct {
	tablestate.LogStatus
	layout format.Layout
	floor  format.Floor
	// epoch is that of the partition.
	epoch uint64
	// rewrites is localLog.rewrites.
	rewrites uint64
}

// read calls read with the local log. What it has read is valid only if the error is nil.
func (l *localLog) read(read func(format.CommandLog, kv.Iterator) error) (view logView, err error) {
	r := l.replica
	server := r.manager.server
	view.rewrites = l.rewrites.Load()
	server.Inspect(func(e *engine.Engine) {
		view.LogStatus = e.Tables.LogStatus(r.partition, r.machine.record)
		view.layout = e.Replication.Layout()
		// The log of a dropped machine is empty, and later belongs to another.
		view.IsReadable = view.IsReadable && e.Tables.LastDrop(r.machine.storage) == r.machine.droppedAt
		if view.IsReadable {
			view.epoch = e.Replication.Topology().Partitions[r.partition].Epoch
		}
	})
	if !view.IsReadable {
		return view, errLogUnreadable
	}
	log := view.layout.CommandLog(r.partition, r.machine.storage)
	err = kv.WithIterator(server.Storage(), log.Span(), func(iterator kv.Iterator) (err error) {
		if view.floor, err = log.ReadFloor(iterator); err != nil {
			return err
		}
		return read(log, iterator)
	})
	if damage, _ := kv.SplitDamage(err); damage != nil {
		server.Inspect(func(e *engine.Engine) { e.Replication.Repairs().ReportDamage(damage.Span) })
		return view, errLogUnreadable
	}
	if l.rewrites.Load() != view.rewrites || r.ctx.Err() != nil {
		return view, errLogUnreadable
	}
	return view, err
}

// lacks reports whether the log is readable, and has returns false for it.
func (l *localLog) lacks(has func(format.CommandLog, kv.Iterator) (bool, error)) bool {
	var isFound bool
	_, err := l.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
		isFound, err = has(log, iterator)
		return err
	})
	return err == nil && !isFound
}

// endsAt reports whether the log is readable, and has no command after an index.
func (l *localLog) endsAt(index uint64) bool {
	return l.lacks(func(log format.CommandLog, it kv.Iterator) (bool, error) { return log.HasCommandAfter(it, index) })
}

// fit is how a state relates to a log.
type fit uint8

const (
	// fitUnknown means that the local log is not ready to decide.
	fitUnknown fit = iota
	// fitContinues means that the log has all commands after the state, and the same history before.
	fitContinues
	// fitAhead means that the state has commands which the local log has not received yet, or has lost.
	fitAhead
	// fitNever means that the log starts after the state, or has lost some of its commands.
	fitNever
)

// compare decides how the state with the last command applied relates to a log. isInLog says whether the log has that
// command. origin is statedir.State.Origin.
func compare(status tablestate.LogStatus, floor format.Floor, applied, origin uint64, isInLog bool) fit {
	isAhead := applied > status.Revision
	if floor.IsBroken() {
		isInLog = false
	}
	if isInLog || (floor.IsSet() && applied == floor.Index) || (!floor.IsSet() && applied == origin && !isAhead) {
		return fitContinues
	}
	return misfit(status, isAhead)
}

// misfit decides for a state that the log does not continue now. isAhead means that later entries may change that.
func misfit(status tablestate.LogStatus, isAhead bool) fit {
	switch {
	case !status.IsCurrent:
		return fitUnknown
	case isAhead && !status.IsOpenPrimary:
		return fitAhead
	}
	return fitNever
}

// page is the result of one comparison of a state with the log.
type page struct {
	logView
	fit   fit
	skips skipFit
	// commands follow the state, if it fits. more means that they are not the last ones.
	commands []format.Command
	more     bool
}

// readPage compares the state whose last command is applied with the log. If it fits, readPage records that, and reads
// up to maxBytes of the commands after the index after.
func (l *localLog) readPage(state statedir.State, applied, after uint64, maxBytes int) (p page, err error) {
	r := l.replica
	isInLog := false
	p.logView, err = l.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
		removals, err := log.ReadRemovals(iterator)
		if err != nil {
			return err
		}
		p.skips = compareSkips(removals, state, applied)
		isInLog = log.Has(iterator, applied)
		p.commands, p.more, err = log.ReadCommands(iterator, after, maxBytes)
		return err
	})
	if errors.Is(err, errLogUnreadable) {
		return page{}, nil
	} else if err != nil {
		return page{}, err
	}
	p.fit = compare(p.LogStatus, p.floor, applied, state.Origin, isInLog)
	if p.skips.violated != 0 || p.skips.isMissing {
		p.fit = misfit(p.LogStatus, state.Skip > p.Revision)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if l.rewrites.Load() != p.rewrites {
		return page{}, nil
	}
	if fits := p.fit == fitContinues; fits != l.fits {
		l.fits = fits
		r.manager.wakeMonitor()
	}
	l.raiseFloorLocked(p.floor.Index)
	r.skips.witnessLocked(p.LogStatus) // The first command may come before the monitor's next round.
	return p, nil
}

// baseReader reads the snapshot that a restore has stored in the log.
type baseReader struct {
	log    *localLog
	offset uint64
	unread []byte
}

// Read implements io.Reader.
func (b *baseReader) Read(buffer []byte) (int, error) {
	if len(b.unread) == 0 {
		_, err := b.log.read(func(log format.CommandLog, iterator kv.Iterator) error {
			b.unread = log.ReadBase(iterator, b.offset)
			return nil
		})
		if err != nil {
			return 0, err
		}
		if len(b.unread) == 0 {
			return 0, io.EOF
		}
		b.offset += uint64(len(b.unread))
	}
	n := copy(buffer, b.unread)
	b.unread = b.unread[n:]
	return n, nil
}

// logTimeout is how long a follower may need to receive a committed entry.
const logTimeout = 10 * time.Second

// awaitRevision waits until the engine has applied the entry with a revision. It reports false if ctx is done first, or
// after logTimeout.
func (l *localLog) awaitRevision(ctx context.Context, revision uint64) bool {
	r := l.replica
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	return poll(ctx, func() (isLogged bool) {
		r.manager.server.Inspect(func(e *engine.Engine) {
			isLogged = e.Tables.LogStatus(r.partition, r.machine.record).Revision >= revision
		})
		return isLogged
	})
}
