package tablestate

import (
	"bytes"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Exports
//
// Storage applies each entry atomically, together with the partition's position. One iterator therefore shows all
// tables at one log index, and later writes do not wait for it. A pebble snapshot would not do, because the removal of
// the replica would empty it. Suppose the last acknowledged write is entry 900, in epoch 7:
//
//  1. The driver submits an OpExport. The engine completes it when storage has applied entry 900.
//  2. It calls Open on Operation.Export, outside the engine. The iterator may show entry 903 by then.
//  3. It submits another OpExport. If that has epoch 7 too, the node was the primary all the time, so the iterator
//     shows a complete replica.
//
// From then on the export does not depend on the engine.

// startExport handles an OpExport.
func (e *Evaluator) startExport(op *Operation) {
	p := op.partition
	if e.awaitAcknowledged(op) {
		return
	}
	if p.IsDamaged() || p.Repair().IsDiverged() {
		e.failDamaged(op)
		return
	}
	op.Export = &Export{layout: e.node.Layout(), partition: p.Index(), now: e.clocks(p.primary.clock)}
	op.Response.Revision = e.lastRevision(p.primary)
	op.Response.Clock = p.primary.clock
	e.complete(op)
}

// awaitAcknowledged reports whether storage lacks a write that was acknowledged before the operation, as one of a
// PrimaryOnly table may be. The operation then starts again when storage has it.
func (e *Evaluator) awaitAcknowledged(op *Operation) bool {
	p := op.partition
	if op.awaitedWrites || p.Applied().Index >= p.primary.maxReleasedIndex {
		return false
	}
	op.awaitedWrites = true
	e.await(op, operationRetrying, p.primary.maxReleasedIndex)
	return true
}

// Export reads the records of all tables in one partition. It may be used concurrently with the engine, but by only
// one goroutine at a time.
type Export struct {
	layout    format.Layout
	partition int
	now       format.Clocks
	iterator  kv.Iterator
}

// ErrReplicaRemoved means that the node has deleted its replica before Export.Open.
var ErrReplicaRemoved = errors.New("the replica was removed")

// Open fixes the state that Read sees, and returns its log index. After success, the caller must call Close.
func (x *Export) Open(store kv.Reader) (index uint64, err error) {
	if x.iterator, err = store.NewIterator(x.layout.Span(x.partition)); err != nil {
		return 0, err
	}
	encoded, found := kv.SeekExact(x.iterator, x.layout.StateKey(x.partition))
	if !found {
		return 0, errors.Join(x.Close(), ErrReplicaRemoved)
	}
	state, err := format.DecodeAppliedState(encoded)
	if err != nil {
		return 0, errors.Join(x.Close(), err)
	}
	x.now[format.PartitionClock] = max(x.now[format.PartitionClock], state.Clock)
	return state.Index, nil
}

// Clock returns the partition's clock from which Read counts the remaining TTLs. It is valid after Open.
func (x *Export) Clock() time.Duration { return x.now[format.PartitionClock] }

// Read calls visit for the records that were not overdue, until it has passed maxBytes. The arguments are valid only
// during the call. from is empty, or the result of any earlier call. The result is nil at the end, which an error of
// the iterator also causes. The caller must then check the error of Close.
func (x *Export) Read(
	from []byte, maxBytes int, visit func(table, name []byte, r protocol.Record),
) (next []byte, err error) {
	if len(from) == 0 {
		from = x.layout.Span(x.partition).Start
	}
	size := 0
	for valid := x.iterator.SeekGE(from); valid; {
		key, value := x.iterator.Key(), x.iterator.Value()
		if size >= maxBytes {
			return bytes.Clone(key), nil
		}
		table, name, isRecord := bytes.Cut(format.QualifiedNameOf(key), []byte{0})
		if !isRecord {
			valid = x.iterator.SeekGE(format.NextKind(key))
			continue
		}
		r, err := format.DecodeRecord(value)
		if err != nil {
			return nil, err
		}
		if !r.IsOverdue(x.now) {
			visit(table, name, r.Export(x.now))
		}
		size += len(key) + len(value)
		valid = x.iterator.Next()
	}
	return nil, nil
}

// Close releases the iterator, and returns its first error.
func (x *Export) Close() error { return x.iterator.Close() }
