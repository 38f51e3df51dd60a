package replication

import (
	"cmp"
	"math"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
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
// Storage has no log of its own, so a crash loses the batches since its last flush. Suppose a partition has applied
// entry 900, and storage last flushed at entry 700. Each batch includes the position of its last entry, so after a
// crash storage says 700, and Node.Recover applies 701 to 900 again from the shared log.
//
// That log has two segments. The node must reuse them without waiting for commits, because one partition may be unable
// to commit for a long time. Suppose the current segment is full, and the entries 901 and 902 are not applied yet:
//
//  1. NextLogBatch finds that the next entries do not fit.
//  2. rotate overwrites the older segment. Its first batch repeats 901 and 902, and the unapplied entries of all other
//     partitions, which backpressure keeps small enough to fit. It also asks storage to flush.
//  3. Flushed frees the previous segment: storage now has everything up to 900 durably, and the rest is repeated.
//     If the new segment fills up first, log writes wait.
//
// Invariant: a stored entry that a replica still needs is durable in storage, or is in a segment that is not free.
//
// After a restart, the node does not know whether the last flush has finished. It applies the recovered commits and
// flushes again before it frees the older segment. A failover rewrites nothing on disk. A follower that truncates its
// log appends a logRecord with an earlier prev, and Replay repeats the truncation.
type walState struct {
	// unwritten are the partitions with entries to write. committed are those with a new commit index,
	// which is written together with entries, or when the log is idle.
	unwritten, committed worklist.Queue
	inFlight             *LogBatch
	// idleTicks counts the ticks since the last batch ended, up to commitDelayTicks.
	idleTicks int
	// remaining is the free space in the current segment.
	remaining    int
	olderSegment segmentState
	// isDelayed means that group commit has withheld Effects.LogReady.
	isDelayed bool
}

// tick counts the idle time. A slow sync is not idle time: a batch of commit indexes would follow immediately, and the
// next write would have to wait for two syncs.
func (w *walState) tick() {
	if w.inFlight == nil {
		w.idleTicks = min(w.idleTicks+1, commitDelayTicks)
	}
}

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
	partition *Partition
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
func (batch *LogBatch) add(p *Partition, after, through uint64) {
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

func (p *Partition) scheduleLogWrite() {
	n := p.node
	written := p.replica.Written()
	switch {
	case n.config.Volatile:
		p.replica.MarkWritten(p.LastIndex())
		p.replica.MarkStored()
	case written < p.lastReleased():
		n.rounds.LogWriteNeeded()
		if n.wal.unwritten.Push(p.index) {
			n.effects.LogReady = true
		}
	case p.loggedCommit < p.replica.Commit():
		n.wal.committed.Push(p.index)
	}
}

// applyLogWriteDelay withholds Effects.LogReady while group commit delays the next log write.
func (n *Node) applyLogWriteDelay() {
	if until, isDelayed := n.rounds.LogWriteDelay(); isDelayed && n.wal.inFlight == nil {
		n.effects.WakeAt = min(cmp.Or(n.effects.WakeAt, until), until)
		n.effects.LogReady = false
		n.wal.isDelayed = true
	} else if n.wal.isDelayed {
		n.effects.LogReady = true
		n.wal.isDelayed = false
	}
}

// NextLogBatch returns the next write to the log. It returns nil if there is none, if one is in flight,
// if group commit delays it, or if the log is full until the next call of Flushed.
func (n *Node) NextLogBatch() *LogBatch {
	if _, isDelayed := n.rounds.LogWriteDelay(); isDelayed || n.wal.inFlight != nil {
		return nil
	}
	batch := &LogBatch{}
	fits := n.addUnwritten(batch)
	if len(batch.records) > 0 || (fits && n.wal.areCommitsDue()) {
		fits = n.addCommitIndexes(batch)
	}
	if len(batch.records) == 0 {
		if fits || n.wal.olderSegment != segmentFree {
			return nil
		}
		n.rotate(batch)
	}
	n.wal.inFlight = batch
	n.wal.idleTicks = 0
	n.lag.Disk().LogWrites.Start()
	n.rounds.LogWriteStarted(n.wal.unwritten.Len() > 0)
	return batch
}

// addUnwritten adds entries of the partitions in turn. It reports false if it stopped because the
// segment is full.
func (n *Node) addUnwritten(batch *LogBatch) (fits bool) {
	queue := &n.wal.unwritten
	for queue.Len() > 0 && batch.size < n.config.MaxBatchBytes() {
		p := n.partition(queue.Peek())
		if p == nil || p.replica.Written() == p.LastIndex() {
			queue.Pop()
			continue
		}
		after := p.replica.Written()
		through := after + uint64(len(p.Log().Entries(after, p.LastIndex(), n.config.QuantumBytes())))
		if batch.size+logRecordOverhead+p.Log().Bytes(after, through) > n.wal.remaining {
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
func (n *Node) addCommitIndexes(batch *LogBatch) (fits bool) {
	queue := &n.wal.committed
	for queue.Len() > 0 && batch.size+logRecordOverhead <= n.wal.remaining {
		p := n.partition(queue.Pop())
		if p != nil && p.loggedCommit < min(p.replica.Commit(), p.replica.Written()) {
			batch.add(p, p.replica.Written(), p.replica.Written())
		}
	}
	return queue.Len() == 0
}

// rotate makes batch the start of a new segment. The older segment must be free.
func (n *Node) rotate(batch *LogBatch) {
	batch.Rotate = true
	for _, p := range n.partitions {
		if p != nil {
			batch.add(p, p.applied.Index, p.LastIndex())
		}
	}
	n.wal.olderSegment = segmentFlushing
	n.effects.Flush = true
}

// LogWritten reports that the result of NextLogBatch is durable. The argument is the size of the
// largest batch that fits in the rest of the current segment.
func (n *Node) LogWritten(remaining int) {
	batch := n.wal.inFlight
	n.wal.inFlight = nil
	n.wal.remaining = remaining
	n.lag.Disk().LogWriteFinished()
	for _, r := range batch.records {
		if p := r.partition; p == n.partition(p.index) {
			p.replica.MarkStored()
			p.ScheduleWork()
		}
	}
	n.effects.LogReady = n.wal.unwritten.Len() > 0
	n.continueLayoutChange()
}

// Flushed reports that the flush of Effects.Flush is complete.
func (n *Node) Flushed() {
	n.wal.olderSegment = segmentFree
	n.effects.LogReady = true
}

// flushIfReplayed starts the first flush after a restart, once storage has applied the recovered entries.
func (n *Node) flushIfReplayed() {
	if n.config.Volatile || n.wal.olderSegment != segmentReplaying {
		return
	}
	for _, p := range n.partitions {
		if p != nil && p.applied.Index < p.recoveredCommit {
			return
		}
	}
	n.wal.olderSegment = segmentFlushing
	n.effects.Flush = true
}
