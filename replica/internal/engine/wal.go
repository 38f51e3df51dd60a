package engine

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

// logRecordOverhead exceeds the encoded size of a log record without entries.
const logRecordOverhead = 48

// commitDelayTicks is for how many ticks the log must be idle before it writes commit indexes without entries.
// Two ticks are 50 to 100 ms, so a log with frequent writes needs no further sync.
const commitDelayTicks = 2

// segmentState is the state of the older log segment.
type segmentState uint8

const (
	// segmentReplaying has committed entries that storage has not applied since the restart.
	segmentReplaying segmentState = iota
	// segmentFlushing has applied entries that storage is making durable.
	segmentFlushing
	// segmentFree may be overwritten.
	segmentFree
)

// walState is the state of the node's shared log.
//
// Storage has no log of its own, so a crash loses the batches since its last flush. Each batch includes the position
// of its last entry, and Recovery continues from there with the shared log. That log has two segments. The engine must
// reuse them without waiting for commits, because one partition may be unable to commit for a long time:
//
//  1. NextLogBatch appends to the current segment until the next entries do not fit.
//  2. rotate overwrites the older segment. Its first batch repeats all unapplied entries, which admission keeps
//     small enough to fit. It also asks storage to flush.
//  3. Flushed frees the previous segment, because each of its entries is now repeated or durable in storage.
//     If the new segment fills up first, log writes wait.
//
// Invariant: a stored entry that a replica still needs is durable in storage, or is in a segment that is not free.
//
// After a restart, the engine does not know whether the last flush has finished. It applies the recovered commits and
// flushes again before it frees the older segment. A failover rewrites nothing on disk. A follower that truncates its
// log appends a logRecord with an earlier prev, and Replay repeats the truncation.
type walState struct {
	// unwritten are the partitions with entries to write. committed are those with a new commit index,
	// which is written together with entries, or when the log is idle.
	unwritten, committed worklist.Queue
	inFlight             *LogBatch
	// idleTicks counts the ticks since the last batch started, up to commitDelayTicks.
	idleTicks int
	// remaining is the free space in the current segment.
	remaining    int
	olderSegment segmentState
	// isDelayed means that group commit has withheld Effects.LogReady.
	isDelayed bool
}

func (w *walState) tick() { w.idleTicks = min(w.idleTicks+1, commitDelayTicks) }

// areCommitsDue reports whether commit indexes have waited long enough for entries to share a batch with.
//
// A replica that misses an election proves with its stored commit index that the winner has lost acknowledged writes.
// Without it, the last write before a quiet period would look like one in flight, and its loss would go unreported.
func (w *walState) areCommitsDue() bool {
	return w.idleTicks == commitDelayTicks && w.committed.Len() > 0
}

// LogBatch is one atomic write to the shared log.
type LogBatch struct {
	// Rotate means that the batch must start a new segment, in the place of the older one.
	Rotate bool

	records []logRecord
	// size is an upper bound of the encoded size.
	size int
}

// logRecord states that a partition's log ends with prev and entries, and is committed up to commit.
type logRecord struct {
	partition *partition
	prev      replog.Position
	entries   []replog.Entry
	commit    uint64
}

// AppendTo appends the encoded batch to b. It may be called concurrently with the engine's methods.
func (batch *LogBatch) AppendTo(b []byte) []byte {
	b = append(b, format.Version)
	for _, r := range batch.records {
		b = wire.AppendInt(b, r.partition.index)
		b = wire.AppendUint(b, r.commit)
		b = replog.AppendEntries(b, r.prev, r.entries)
	}
	return b
}

// add appends a record with the entries in (after, through].
func (batch *LogBatch) add(p *partition, after, through uint64) {
	p.replica.MarkWritten(through)
	p.loggedCommit = min(p.replica.Commit(), through)
	batch.size += logRecordOverhead + p.Log().Bytes(after, through)
	batch.records = append(batch.records, logRecord{
		partition: p,
		prev:      p.Log().At(after),
		entries:   p.Log().Entries(after, through, math.MaxInt),
		commit:    p.loggedCommit,
	})
}

func (e *Engine) scheduleLogWrite(p *partition) {
	written := p.replica.Written()
	switch {
	case e.config.Volatile:
		p.replica.MarkWritten(p.LastIndex())
		p.replica.MarkStored()
	case written < p.lastReleased():
		e.rounds.LogWriteNeeded()
		if e.wal.unwritten.Push(p.index) {
			e.effects.LogReady = true
		}
	case p.loggedCommit < p.replica.Commit():
		e.wal.committed.Push(p.index)
	}
}

// applyLogWriteDelay withholds Effects.LogReady while group commit delays the next log write.
func (e *Engine) applyLogWriteDelay() {
	if until, isDelayed := e.rounds.LogWriteDelay(); isDelayed && e.wal.inFlight == nil {
		e.effects.WakeAt = min(cmp.Or(e.effects.WakeAt, until), until)
		e.effects.LogReady = false
		e.wal.isDelayed = true
	} else if e.wal.isDelayed {
		e.effects.LogReady = true
		e.wal.isDelayed = false
	}
}

// NextLogBatch returns the next write to the log. It returns nil if there is none, if one is in flight,
// if group commit delays it, or if the log is full until the next call of Flushed.
func (e *Engine) NextLogBatch() *LogBatch {
	if _, isDelayed := e.rounds.LogWriteDelay(); isDelayed || e.wal.inFlight != nil {
		return nil
	}
	batch := &LogBatch{}
	fits := e.addUnwritten(batch)
	if len(batch.records) > 0 || (fits && e.wal.areCommitsDue()) {
		fits = e.addCommitIndexes(batch)
	}
	if len(batch.records) == 0 {
		if fits || e.wal.olderSegment != segmentFree {
			return nil
		}
		e.rotate(batch)
	}
	e.wal.inFlight = batch
	e.wal.idleTicks = 0
	e.lag.Disk().LogWriteStarted()
	e.rounds.LogWriteStarted(e.wal.unwritten.Len() > 0)
	return batch
}

// addUnwritten adds entries of the partitions in turn. It reports false if it stopped because the
// segment is full.
func (e *Engine) addUnwritten(batch *LogBatch) (fits bool) {
	queue := &e.wal.unwritten
	for queue.Len() > 0 && batch.size < e.config.maxBatchBytes() {
		p := e.partition(queue.Peek())
		if p == nil || p.replica.Written() == p.LastIndex() {
			queue.Pop()
			continue
		}
		after := p.replica.Written()
		through := after + uint64(len(p.Log().Entries(after, p.LastIndex(), e.config.quantumBytes())))
		if batch.size+logRecordOverhead+p.Log().Bytes(after, through) > e.wal.remaining {
			return false
		}
		queue.Pop()
		batch.add(p, after, through)
		if through < p.LastIndex() {
			queue.Push(p.index)
		}
	}
	return true
}

// addCommitIndexes records new commit indexes, so that a restart can apply those entries immediately.
// It reports false if it stopped because the segment is full.
func (e *Engine) addCommitIndexes(batch *LogBatch) (fits bool) {
	queue := &e.wal.committed
	for queue.Len() > 0 && batch.size+logRecordOverhead <= e.wal.remaining {
		p := e.partition(queue.Pop())
		if p != nil && p.loggedCommit < min(p.replica.Commit(), p.replica.Written()) {
			batch.add(p, p.replica.Written(), p.replica.Written())
		}
	}
	return queue.Len() == 0
}

// rotate makes batch the start of a new segment. The older segment must be free.
func (e *Engine) rotate(batch *LogBatch) {
	batch.Rotate = true
	for _, p := range e.partitions {
		if p != nil {
			batch.add(p, p.applied.Index, p.LastIndex())
		}
	}
	e.wal.olderSegment = segmentFlushing
	e.effects.Flush = true
}

// LogWritten reports that the result of NextLogBatch is durable. The argument is the size of the
// largest batch that fits in the rest of the current segment.
func (e *Engine) LogWritten(remaining int) {
	batch := e.wal.inFlight
	e.wal.inFlight = nil
	e.wal.remaining = remaining
	e.lag.Disk().LogWriteFinished()
	for _, r := range batch.records {
		if p := r.partition; p == e.partition(p.index) {
			p.replica.MarkStored()
			e.scheduleWork(p)
		}
	}
	e.effects.LogReady = e.wal.unwritten.Len() > 0
	e.continueLayoutChange()
}

// Flushed reports that the flush of Effects.Flush is complete.
func (e *Engine) Flushed() {
	e.wal.olderSegment = segmentFree
	e.effects.LogReady = true
}

// flushIfReplayed starts the first flush after a restart, once storage has applied the recovered entries.
func (e *Engine) flushIfReplayed() {
	if e.config.Volatile || e.wal.olderSegment != segmentReplaying {
		return
	}
	for _, p := range e.partitions {
		if p != nil && p.applied.Index < p.recoveredCommit {
			return
		}
	}
	e.wal.olderSegment = segmentFlushing
	e.effects.Flush = true
}

// Recovery rebuilds an engine from the log and from storage. The zero value is ready to use.
type Recovery struct {
	logs       map[int]*recoveredLog
	checkpoint map[string][]byte
	// diverged is the Divergence of the checkpoint.
	diverged format.SpanSet
}

type recoveredLog struct {
	log    replog.Log
	commit uint64
}

// Replay reads one encoded LogBatch. Call it for every batch in the log, oldest first. It does not
// keep batch. The error is version.ErrIncompatible or wire.ErrMalformed.
func (r *Recovery) Replay(batch []byte) error {
	d := wire.NewDecoder(batch)
	if err := format.CheckVersion(&d); err != nil {
		return err
	}
	if r.logs == nil {
		r.logs = make(map[int]*recoveredLog)
	}
	for d.More() {
		index, commit := d.Int(), d.Uint()
		prev, entries := replog.DecodeEntries(&d)
		if index >= topology.MaxPartitions || commit > prev.Index+uint64(len(entries)) {
			d.Fail()
		}
		if d.Err() != nil {
			break
		}
		if r.logs[index] == nil {
			r.logs[index] = &recoveredLog{}
		}
		r.logs[index].log.Replace(prev, entries)
		r.logs[index].commit = commit
	}
	return d.Finish()
}

// Finish returns the engine. Its time starts at 0. The argument remaining is as for LogWritten.
// The error is version.ErrIncompatible, an error of store, or reports that log and storage do not belong together.
// The engine already has effects.
func (r *Recovery) Finish(config Config, store kv.Reader, remaining int) (*Engine, error) {
	e := &Engine{
		config:        config,
		clock:         new(uptime.Clock),
		cache:         rowcache.New(config.CacheBytes),
		peers:         make(map[string]*peer),
		wal:           walState{remaining: remaining},
		trimThreshold: config.RetainBytes,
	}
	e.rounds = rounds.New(rounds.Config{
		Clock: e.clock, BusyCallers: config.BusyCallers, MaxRoundBytes: config.quantumBytes(),
		Released: func(index int) { e.scheduleWork(e.partitions[index]) },
	})
	e.lag = e.newLagMonitor()
	e.catchUpLog = e.newCatchUpLog()
	e.copies = catchup.NewTracker(e.catchUpLog)
	e.repairs = e.newRepairer()
	e.comparer = e.newComparer()
	e.lockEnv = e.newLockEnv()
	store = checkpointReader{Reader: store, engine: e, checkpoint: r.checkpoint}
	encoded, found, err := store.Get(format.LayoutKey)
	if err != nil {
		return nil, err
	}
	if !found && len(r.logs) > 0 {
		return nil, fmt.Errorf("%w: the log has entries, but the table storage is empty", kv.ErrDamaged)
	}
	if found {
		if e.layout, err = format.DecodeLayout(encoded); err != nil {
			return nil, fmt.Errorf("read the storage layout: %w", err)
		}
	}
	e.partitions = make([]*partition, e.layout.Partitions)
	for index := range e.partitions {
		err := e.recoverPartition(index, store, r.logs[index])
		if damage, ok := errors.AsType[*kv.DamageError](err); ok && r.hasDropMarker(e.layout.StateKey(index)) {
			e.repairs.ReportDamage(damage.Span)
			e.dropSpan(index)
		} else if err != nil {
			return nil, fmt.Errorf("recover %s: %w", topology.PartitionID(index), err)
		}
	}
	e.markReplaying()
	e.repairs.RestoreDiverged(r.diverged)
	e.trimLogs()
	e.flushIfReplayed()
	return e, nil
}

func (e *Engine) recoverPartition(index int, store kv.Reader, recovered *recoveredLog) error {
	encoded, found, err := store.Get(e.layout.StateKey(index))
	if err != nil {
		return err
	}
	var applied format.AppliedState
	if found {
		if applied, err = format.DecodeAppliedState(encoded); err != nil {
			return err
		}
	}
	// A snapshot, a split or a drop may have made the logged entries obsolete.
	if recovered == nil || !recovered.log.Has(applied.Position) {
		if !found {
			return nil
		}
		recovered = &recoveredLog{log: replog.NewLog(applied.Position)}
	}
	commit := max(recovered.commit, applied.Index)
	p := e.addPartition(index, replog.New(recovered.log, commit), applied)
	p.recoveredCommit = commit
	p.history.ObserveClears(p.Log().Entries(p.Log().Base().Index, applied.Index, math.MaxInt))
	e.scheduleWork(p)
	return nil
}

// addPartition creates the local replica of a partition, whose commit index is on disk.
func (e *Engine) addPartition(index int, replica *replog.Replica, applied format.AppliedState) *partition {
	p := &partition{index: index, replica: replica, applied: applied, loggedCommit: replica.Commit()}
	p.tail = e.catchUpLog.NewTail(index, replica)
	p.repair = e.repairs.Add(index, p)
	p.compare = e.comparer.NewPartition(index, replica, p)
	e.partitions[index] = p
	return p
}
