package engine

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

// storageState is the state of the node's work on storage.
type storageState struct {
	// applicable are the partitions with committed entries to apply.
	applicable worklist.Queue
	// layoutBatch is a change of the layout that NextStorageBatch returns next, or nil.
	layoutBatch *StorageBatch
	inFlight    *StorageBatch
}

// StorageBatch is one atomic write to storage.
type StorageBatch struct {
	// Flush means that the batch must be durable before the driver calls StorageWritten.
	Flush bool

	layout  format.Layout
	applies []apply
}

// apply is the part of a storage batch for one partition.
type apply struct {
	index   int
	entries []replog.Entry
	state   format.AppliedState
}

// WriteTo adds the batch's changes to w. It may be called concurrently with the engine's methods.
// An error means that a log entry is malformed.
func (batch *StorageBatch) WriteTo(w kv.Writer) error {
	for _, a := range batch.applies {
		span := batch.layout.Span(a.index)
		for _, entry := range a.entries {
			if err := format.ApplyEntry(w, span, entry.Data); err != nil {
				return fmt.Errorf("apply entry %d of %s: %w", entry.Index, topology.PartitionID(a.index), err)
			}
		}
		w.Set(batch.layout.StateKey(a.index), a.state.Encode())
	}
	if batch.Flush {
		w.Set(format.LayoutKey, batch.layout.Encode())
	}
	return nil
}

// Entries yields the log entries that the batch applies, with the indexes of their partitions.
// The simulator learns the committed history from them.
func (batch *StorageBatch) Entries(yield func(partition int, entry replog.Entry) bool) {
	for _, a := range batch.applies {
		for _, entry := range a.entries {
			if !yield(a.index, entry) {
				return
			}
		}
	}
}

// Applicable returns the index up to which the partition may apply entries.
func (p *partition) Applicable() uint64 { return min(p.replica.Commit(), p.replica.Stored()) }

func (p *partition) canApply() bool {
	return p.state == partitionActive && !p.applying && p.applied.Index < p.Applicable()
}

// mayDelayApply reports whether a follower should collect more entries before it applies them. No response
// waits for a follower's storage, and each batch costs one extra write per partition. Tick ends the delay.
func (e *Engine) mayDelayApply(p *partition) bool {
	isSmall := p.usage.unapplied < e.config.quantumBytes()/16
	return p.primary == nil && isSmall && e.nextTopology == nil && e.usage.unapplied < e.config.maxProposedBytes()
}

func (e *Engine) scheduleApply(p *partition) {
	if p.canApply() && e.storage.applicable.Push(p.index) {
		e.effects.StorageReady = true
	}
}

// NextStorageBatch returns the next write to storage, or nil if there is none or one is in flight.
func (e *Engine) NextStorageBatch() *StorageBatch {
	if e.storage.inFlight != nil {
		return nil
	}
	batch := e.storage.layoutBatch
	e.storage.layoutBatch = nil
	if batch == nil {
		batch = e.collectApplies()
	}
	if batch != nil && !batch.Flush {
		e.lag.Disk().StorageWriteStarted()
	}
	e.storage.inFlight = batch
	return batch
}

func (e *Engine) collectApplies() *StorageBatch {
	var applies []apply
	size := 0
	for e.storage.applicable.Len() > 0 && size < e.config.maxBatchBytes() {
		p := e.partition(e.storage.applicable.Pop())
		if p == nil || !p.canApply() {
			continue
		}
		entries := p.Log().Entries(p.applied.Index, min(p.Applicable(), p.compare.ApplyLimit()), e.config.quantumBytes())
		state := p.applied.After(entries)
		size += p.Log().Bytes(p.applied.Index, state.Index)
		p.applying = true
		p.incomingDrop = state.ClearedDrop
		applies = append(applies, apply{index: p.index, entries: entries, state: state})
	}
	if len(applies) == 0 {
		return nil
	}
	return &StorageBatch{layout: e.layout, applies: applies}
}

// StorageWritten reports that readers of storage see the result of NextStorageBatch.
func (e *Engine) StorageWritten() {
	batch := e.storage.inFlight
	e.storage.inFlight = nil
	e.lag.Disk().StorageWriteFinished()
	if batch.Flush {
		e.finishLayoutChange(batch.layout)
		return
	}
	for _, a := range batch.applies {
		p := e.partitions[a.index]
		if a.state.ClearedDrop != p.applied.ClearedDrop {
			p.history.ObserveClears(a.entries)
			p.discardRows()
		}
		e.applyToCache(p, a.entries)
		p.applied = a.state
		e.updateUsage(p)
		p.finishApplying()
		p.repair.Continue()
		if p.primary != nil {
			e.handleApplied(p, a.entries)
		}
		e.scheduleWork(p)
	}
	e.effects.StorageReady = e.storage.applicable.Len() > 0
	e.trimLogs()
	e.resumeWaitingWork()
}

// resumeWaitingWork continues everything that waits for storage to catch up.
func (e *Engine) resumeWaitingWork() {
	e.resumeStarved()
	e.admitBlocked()
	e.flushIfReplayed()
	e.continueLayoutChange()
}

// whenNotApplying calls start as soon as no storage batch in flight has entries of the partition.
func (p *partition) whenNotApplying(start func()) {
	if p.applying {
		p.afterApply = start
		return
	}
	start()
}

// finishApplying starts the work that whenNotApplying has delayed.
func (p *partition) finishApplying() {
	p.applying = false
	p.mayHaveRevealedBatch = false
	if p.afterApply != nil {
		p.afterApply()
		p.afterApply = nil
	}
}

// trimLogs discards old applied entries when they exceed Config.RetainBytes. It trims the largest logs
// to a common size, so that a busy partition does not evict the entries of quiet ones.
//
// Trimming reads every discarded entry while the node serves nothing. For all logs together that takes tens of
// milliseconds, and the replicas would pause one after the other. One call therefore trims only a few logs.
func (e *Engine) trimLogs() {
	if e.usage.retained <= e.trimThreshold {
		return
	}
	budget := e.config.RetainBytes
	var candidates []*partition
	for _, p := range e.partitions {
		if p != nil {
			candidates = append(candidates, p)
		}
	}
	target := budget - budget/128
	for count := 1 + len(candidates)/32; e.usage.retained > target && count < 2*len(candidates); count *= 2 {
		e.trimLargest(candidates, count)
	}
	e.catchUpLog.FinishFile()
	e.limitHistories()
	e.trimThreshold = budget
	if e.usage.retained > target {
		e.trimThreshold = e.usage.retained + budget/4 // Repairs retain the excess.
	}
}

// trimLargest divides three quarters of Config.RetainBytes among the logs, and trims the count largest ones to their
// shares. It sorts the candidates.
func (e *Engine) trimLargest(candidates []*partition, count int) {
	slices.SortStableFunc(candidates, func(a, b *partition) int { return a.usage.retained - b.usage.retained })
	available := e.config.RetainBytes * 3 / 4
	repairReserve := e.config.repairLogBytes()
	for i, p := range candidates {
		share := max(available, 0) / (len(candidates) - i)
		if p.repair.NeedsLog() {
			extra := min(max(p.usage.retained-share, 0), repairReserve)
			repairReserve -= extra
			available += extra
			share += extra
		}
		if i < len(candidates)-count {
			available -= min(p.usage.retained, share)
			continue
		}
		if excess := p.usage.retained - share; excess > 0 {
			oldest := p.Log().Entries(p.Log().Base().Index, p.applied.Index, excess)
			p.tail.Keep(oldest[len(oldest)-1].Index, e.neededAfter(p))
			p.trim(oldest[len(oldest)-1].Index)
			e.updateUsage(p)
		}
		available -= p.usage.retained
	}
}

// Drop asks the driver to delete a span atomically and durably. The driver then calls SpanDeleted, saves a
// checkpoint, and calls Dropped.
type Drop struct {
	Partition int
	Span      kv.Span
}

// startDrop deletes the local replica.
func (e *Engine) startDrop(p *partition) {
	e.suspend(p)
	p.state = partitionDropping
	p.discardRows()
	p.tail.Release(p.LastIndex())
	p.whenNotApplying(func() {
		e.effects.Drops = append(e.effects.Drops, Drop{Partition: p.index, Span: e.layout.Span(p.index)})
	})
}

// SpanDeleted reports that storage has durably deleted the span of a Drop. Later checkpoints omit its drop marker.
func (e *Engine) SpanDeleted(drop Drop) {
	e.partitions[drop.Partition].deleted = true
	e.repairs.Replaced(drop.Span)
}

// Dropped reports that a Drop is complete. It may create a new replica, so the saved checkpoint must not have the
// drop marker.
func (e *Engine) Dropped(drop Drop) {
	e.setUsage(e.partitions[drop.Partition], usage{})
	e.partitions[drop.Partition].repair.Remove()
	e.partitions[drop.Partition] = nil
	e.applyAssignment(drop.Partition)
	e.resumeWaitingWork()
}

// Lookup is a read of storage. The driver calls Run, and then LookupDone if Run has succeeded.
type Lookup interface {
	// IsLong reports whether Run reads many keys. The driver should keep such lookups from delaying the others.
	IsLong() bool
	// SkipIfAbandoned makes Run do nothing if the result is no longer needed. The driver calls it like a method of the
	// engine, before it runs a lookup that has waited. Under overload its queue would otherwise grow without end.
	SkipIfAbandoned()
	// Run reads storage. It may be called concurrently with the engine's methods and with all other work.
	// An error means that storage has failed. Damage is not an error.
	Run(store kv.Reader) error
	// Finish uses the result. Only LookupDone calls it.
	Finish()
}

// StartLookup adds a read to Effects.Lookups. The node times all reads, to notice a stuck disk.
func (e *Engine) StartLookup(l Lookup) {
	e.lag.Disk().ReadStarted()
	e.effects.Lookups = append(e.effects.Lookups, l)
}

// LookupDone reports that Run has succeeded.
func (e *Engine) LookupDone(l Lookup) {
	e.lag.Disk().ReadFinished()
	l.Finish()
}
