package replication

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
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
// An error means that a log entry is malformed, or that storage has failed.
func (batch *StorageBatch) WriteTo(w kv.ReadWriter) error {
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
func (p *Partition) Applicable() uint64 { return min(p.replica.Commit(), p.replica.Stored()) }

func (p *Partition) canApply() bool {
	return p.state == partitionActive && !p.applying && p.applied.Index < p.Applicable()
}

// mayDelayApply reports whether a follower should collect more entries before it applies them. No response
// waits for a follower's storage, and each batch costs one extra write per partition. Tick ends the delay.
func (p *Partition) mayDelayApply() bool {
	n := p.node
	isSmall := p.usage.unapplied < n.config.QuantumBytes()/16
	return p.primary == nil && isSmall && n.nextTopology == nil && n.usage.unapplied < n.config.maxProposedBytes()
}

func (p *Partition) scheduleApply() {
	if p.canApply() && p.node.storage.applicable.Push(p.index) {
		p.node.effects.StorageReady = true
	}
}

// NextStorageBatch returns the next write to storage, or nil if there is none or one is in flight.
func (n *Node) NextStorageBatch() *StorageBatch {
	if n.storage.inFlight != nil {
		return nil
	}
	batch := n.storage.layoutBatch
	n.storage.layoutBatch = nil
	if batch == nil {
		batch = n.collectApplies()
	}
	if batch != nil && !batch.Flush {
		n.lag.Disk().StorageWrites.Start()
	}
	n.storage.inFlight = batch
	return batch
}

func (n *Node) collectApplies() *StorageBatch {
	var applies []apply
	size := 0
	for n.storage.applicable.Len() > 0 && size < n.config.MaxBatchBytes() {
		p := n.partition(n.storage.applicable.Pop())
		if p == nil || !p.canApply() {
			continue
		}
		through := min(p.Applicable(), p.compare.ApplyLimit())
		entries := p.Log().Entries(p.applied.Index, through, n.config.QuantumBytes())
		// The entry of a clear is small, but its work is not.
		entries, clearing := n.layout.LimitClears(entries, n.config.MaxBatchBytes()-size)
		state := p.applied.After(entries)
		size += clearing + p.Log().Bytes(p.applied.Index, state.Index)
		p.applying = true
		p.incoming = state
		applies = append(applies, apply{index: p.index, entries: entries, state: state})
	}
	if len(applies) == 0 {
		return nil
	}
	return &StorageBatch{layout: n.layout, applies: applies}
}

// StorageWritten reports that readers of storage see the result of NextStorageBatch.
func (n *Node) StorageWritten() {
	batch := n.storage.inFlight
	n.storage.inFlight = nil
	if batch.Flush {
		n.finishLayoutChange(batch.layout)
		return
	}
	n.lag.Disk().StorageWrites.Finish()
	for _, a := range batch.applies {
		p := n.partitions[a.index]
		before := p.applied
		p.applied = a.state
		p.updateUsage()
		p.finishApplying()
		p.repair.Continue()
		n.listener.EntriesApplied(p, a.entries, before)
		p.openIfReady()
		p.ScheduleWork()
	}
	n.effects.StorageReady = n.storage.applicable.Len() > 0
	n.trimLogs()
	n.resumeWaitingWork()
}

// resumeWaitingWork continues everything that waits for storage to catch up.
func (n *Node) resumeWaitingWork() {
	n.resumeStarved()
	n.listener.RoomFreed()
	n.flushIfReplayed()
	n.continueLayoutChange()
}

// whenNotApplying calls start as soon as no storage batch in flight has entries of the partition.
func (p *Partition) whenNotApplying(start func()) {
	if p.applying {
		p.afterApply = start
		return
	}
	start()
}

// finishApplying starts the work that whenNotApplying has delayed.
func (p *Partition) finishApplying() {
	p.applying = false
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
func (n *Node) trimLogs() {
	if n.usage.retained <= n.trimThreshold {
		return
	}
	budget := n.config.RetainBytes
	var candidates []*Partition
	for _, p := range n.partitions {
		if p != nil {
			candidates = append(candidates, p)
		}
	}
	target := budget - budget/128
	for count := 1 + len(candidates)/32; n.usage.retained > target && count < 2*len(candidates); count *= 2 {
		n.trimLargest(candidates, count)
	}
	n.catchUpLog.FinishFile()
	n.listener.LogsResized()
	n.trimThreshold = budget
	if n.usage.retained > target {
		n.trimThreshold = n.usage.retained + budget/4 // Repairs, or single large entries, retain the excess.
	}
}

// trimLargest divides three quarters of Config.RetainBytes among the logs, and trims the count largest ones to their
// shares. It sorts the candidates.
func (n *Node) trimLargest(candidates []*Partition, count int) {
	slices.SortStableFunc(candidates, func(a, b *Partition) int { return a.usage.retained - b.usage.retained })
	available := n.config.RetainBytes * 3 / 4
	repairReserve := n.config.repairLogBytes()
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
			p.trim(oldest[len(oldest)-1].Index)
		}
		available -= p.usage.retained
	}
}

// trim discards the entries up to an applied index from memory. The catch-up log and the listener keep what they need.
func (p *Partition) trim(through uint64) {
	p.Wake()
	p.tail.Keep(through, p.neededAfter())
	p.node.listener.Trimming(p, through)
	p.replica.Trim(through)
	p.updateUsage()
}

// Drop asks the driver to delete a span atomically and durably. The driver then calls SpanDeleted, saves a
// checkpoint, and calls Dropped.
type Drop struct {
	Partition int
	Span      kv.Span
}

// startDrop deletes the local replica.
func (p *Partition) startDrop() {
	n := p.node
	p.suspend()
	p.state = partitionDropping
	n.listener.DataReplaced(p)
	p.tail.Release(p.LastIndex())
	p.whenNotApplying(func() {
		n.effects.Drops = append(n.effects.Drops, Drop{Partition: p.index, Span: n.layout.Span(p.index)})
	})
}

// SpanDeleted reports that storage has durably deleted the span of a Drop. Later checkpoints omit its drop marker.
func (n *Node) SpanDeleted(drop Drop) {
	n.partitions[drop.Partition].deleted = true
	n.repairs.Replaced(drop.Span)
}

// Dropped reports that a Drop is complete. It may create a new replica, so the saved checkpoint must not have the
// drop marker.
func (n *Node) Dropped(drop Drop) {
	p := n.partitions[drop.Partition]
	p.setUsage(usage{})
	p.repair.Remove()
	n.listener.ReplicaRemoved(p)
	n.partitions[drop.Partition] = nil
	n.awake.Remove(drop.Partition)
	n.applyAssignment(drop.Partition)
	n.resumeWaitingWork()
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
func (n *Node) StartLookup(l Lookup) {
	n.lag.Disk().Reads.Start()
	n.effects.Lookups = append(n.effects.Lookups, l)
}

// LookupDone reports that Run has succeeded.
func (n *Node) LookupDone(l Lookup) {
	n.lag.Disk().Reads.Finish()
	l.Finish()
}
