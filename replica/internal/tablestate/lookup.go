package tablestate

import (
	"bytes"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
)

// maxPageBytes is the size of values at which a response is complete.
const maxPageBytes = 1 << 20

// lookup is a read of storage for an operation, a sweep or a purge. It implements replication.Lookup.
type lookup struct {
	evaluator *Evaluator
	partition *partition
	// primary is the role that started the lookup and whose overlay is pinned. It is nil for a stale read.
	primary *primary
	// index is the applied index at the start.
	index uint64
	// op is nil for a sweep and a purge.
	op *Operation
	// rows is the part of the row cache that gets the result, or nil.
	rows *rowcache.Set
	// skipped means that no operation needs the result.
	skipped bool
	// damage is what Run has found, or nil. unusable means that the result may be incomplete or wrong.
	damage   *kv.DamageError
	unusable bool

	// Exactly one of keys, scan, sweep and purge is used.
	keys  keyLookup
	scan  *scanLookup
	sweep *sweepLookup
	purge *purgeLookup
}

// keyLookup reads single records.
type keyLookup struct {
	// keys has nil elements for the records that are not needed, and for the hits, which the row cache has put into
	// records.
	keys [][]byte
	hits int
	span kv.Span
	// withValues keeps the values, and ends the lookup after maxPageBytes.
	withValues bool
	// expectsAbsent means that there are many keys, and that probably none of them is stored.
	expectsAbsent bool
	records       []format.Record
	// valueLimit is Request.ValueLimit. tooLarge is the size of a value that was discarded because of it, or 0.
	valueLimit, tooLarge int
}

// Run implements replication.Lookup.
func (l *lookup) Run(store kv.Reader) (err error) {
	l.damage, err = kv.SplitDamage(l.read(store))
	return err
}

func (l *lookup) read(store kv.Reader) error {
	switch {
	case l.skipped:
		return nil
	case l.scan != nil:
		return kv.WithIterator(store, l.scan.span, l.scan.run)
	case l.sweep != nil:
		return kv.WithIterator(store, l.sweep.span, l.sweep.run)
	case l.purge != nil:
		return kv.WithIterator(store, l.purge.span, l.purge.run)
	case l.keys.needsIterator():
		return kv.WithIterator(store, l.keys.span, l.keys.runAtomically)
	case l.keys.expectsAbsent:
		dropAbsent(store, l.keys.keys)
	}
	return l.keys.run(store.Get)
}

// SkipIfAbandoned implements replication.Lookup.
func (l *lookup) SkipIfAbandoned() { l.skipped = l.op != nil && l.op.state == operationDone }

// IsLong implements replication.Lookup.
func (l *lookup) IsLong() bool {
	return l.scan != nil || l.sweep != nil || l.purge != nil
}

// needsIterator reports whether the lookup reads several values, which one iterator makes atomic.
func (l *keyLookup) needsIterator() bool { return l.withValues && len(l.keys)-l.hits > 1 }

func (l *keyLookup) runAtomically(iterator kv.Iterator) error {
	return l.run(func(key []byte) ([]byte, bool, error) {
		value, found := kv.SeekExact(iterator, key)
		return bytes.Clone(value), found, nil
	})
}

func (l *keyLookup) run(get func(key []byte) ([]byte, bool, error)) error {
	if l.hits == 0 {
		l.records = make([]format.Record, len(l.keys))
	}
	size := 0
	for i, key := range l.keys {
		if key != nil {
			value, found, err := get(key)
			if found && err == nil {
				l.records[i], err = format.DecodeRecord(value)
			}
			if err != nil {
				return err
			}
			if !l.withValues && key[format.OrdinalBytes] == format.KindData {
				l.records[i].Value = nil
			}
		}
		l.limitValue(&l.records[i])
		size += len(l.records[i].Value)
		if l.withValues && size >= maxPageBytes {
			l.records = l.records[:i+1]
			break
		}
	}
	return nil
}

// limitValue discards a value that exceeds valueLimit.
func (l *keyLookup) limitValue(r *format.Record) {
	if l.valueLimit > 0 && len(r.Value) > l.valueLimit {
		l.tooLarge = len(r.Value)
		r.Value = nil
	}
}

func (p *partition) startLookup(l *lookup) {
	l.evaluator = p.evaluator
	l.partition = p
	l.index = p.Applied().Index
	l.unusable = p.Repair().IsDiverged()
	if l.op == nil || l.op.Request.Op != protocol.OpGetStale {
		l.primary = p.primary
		l.primary.overlay.pin(l.index)
	}
	p.evaluator.node.StartLookup(l)
}

// Finish implements replication.Lookup.
func (l *lookup) Finish() { l.evaluator.finishLookup(l) }

func (e *Evaluator) finishLookup(l *lookup) {
	if l.purge != nil {
		e.purgeLookups--
	}
	p, op := l.partition, l.op
	if l.damage != nil {
		e.node.Repairs().ReportDamage(l.damage.Span)
	}
	l.unusable = l.unusable || l.damage != nil || p.Repair().IsDiverged()
	if !l.unusable {
		e.cacheResult(l)
	}
	if l.primary == nil {
		e.finishStaleRead(op, l)
		return
	}
	if l.primary != p.primary {
		return // The end of the role has completed the operation.
	}
	p.mayHaveRevealedBatch = p.mayHaveRevealedBatch || l.mayRevealBatch()
	switch {
	case l.purge != nil:
		p.finishPurgePage(l)
	case l.unusable:
		e.finishDamagedLookup(l)
	case op == nil:
		p.finishSweepPage(l)
	case op.state == operationDone:
	case op.Request.Op == protocol.OpWrite:
		e.evaluateWrite(op, l.keys.records)
	case !e.requireServing(op):
		// The lease must be valid after the read. Otherwise a successor may have acknowledged newer writes.
	case l.scan != nil:
		e.finishScan(op, l)
	case op.Request.Op == protocol.OpWatchKey:
		e.finishKeyWatch(op, l)
	case l.hasOutdatedHits():
		p.startKeyLookup(op, newKeyLookup(op), nil)
	default:
		e.finishGet(op, l)
	}
	l.primary.overlay.unpin(l.index)
	l.primary.overlay.prune(p.Applied().Index)
	p.ScheduleWork()
	e.admitBlocked()
}
