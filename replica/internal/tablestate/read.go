package tablestate

import (
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
)

// lookUpKeys reads the records of Request.Keys, from the row cache as far as possible.
func (e *Evaluator) lookUpKeys(op *Operation) {
	p := op.partition
	isStale := op.Request.Op == protocol.OpGetStale
	// A stale read has no overlay, which hasOutdatedHits needs for many keys.
	usesCache := (op.Request.Op == protocol.OpGet && len(op.keys) > 0) || (isStale && len(op.keys) == 1)
	if !usesCache || p.usableRows() == nil {
		p.startKeyLookup(op, newKeyLookup(op), nil)
		return
	}
	keys := p.readCachedKeys(p.rows, op)
	if keys.hits < len(keys.keys) {
		p.startKeyLookup(op, keys, p.rows)
		return
	}
	// The caller has checked the lease during this input, so the cache has not changed since.
	l := lookup{op: op, index: p.Applied().Index, keys: keys}
	if isStale {
		e.finishStaleRead(op, &l)
	} else {
		e.finishGet(op, &l)
	}
}

func newKeyLookup(op *Operation) keyLookup {
	return keyLookup{keys: op.keys, withValues: true, valueLimit: op.Request.ValueLimit}
}

// startKeyLookup starts the lookup of a read. Its result goes to rows, unless that is nil.
func (p *partition) startKeyLookup(op *Operation, keys keyLookup, rows *rowcache.Set) {
	if keys.needsIterator() {
		keys.span = p.evaluator.node.Layout().Span(p.Index())
	}
	p.startLookup(&lookup{op: op, keys: keys, rows: rows})
}

// setRecords puts the result of a read into the response.
func (e *Evaluator) setRecords(op *Operation, records []format.Record, readIndex uint64, clock time.Duration) {
	response := &op.Response
	response.Records = make([]protocol.Record, len(records))
	for i, r := range records {
		response.Records[i] = r.Export(e.clocks(clock))
	}
	response.More = len(records) < len(op.keys)
	e.setReadPosition(op, readIndex, clock)
}

// setReadPosition puts the index and the partition's clock at the time of a read into the response.
func (e *Evaluator) setReadPosition(op *Operation, readIndex uint64, clock time.Duration) {
	op.Response.ReadIndex = readIndex
	op.Response.Clock = clock
}

// finishGet responds to an OpGet or an OpGetForUpdate.
func (e *Evaluator) finishGet(op *Operation, l *lookup) {
	if op.Request.Op == protocol.OpGetForUpdate || op.PrimaryOnly {
		e.finishUncommittedRead(op, &l.keys)
	} else {
		e.finishRead(op, l)
	}
}

// finishRead responds with committed records.
func (e *Evaluator) finishRead(op *Operation, l *lookup) {
	if e.retryAfterExpiry(op, op.keys, l.keys.records) {
		return
	}
	e.completeRead(op, l, op.partition.primary.clock)
}

// completeRead responds with the records of a lookup, unless one exceeds Request.ValueLimit.
func (e *Evaluator) completeRead(op *Operation, l *lookup, clock time.Duration) {
	if l.keys.tooLarge > 0 {
		op.Response = tooLargeResponse(l.keys.tooLarge, l.keys.valueLimit)
	} else {
		e.setRecords(op, l.keys.records, l.index, clock)
	}
	e.complete(op)
}

func tooLargeResponse(size, limit int) protocol.Response {
	message := fmt.Sprintf("the value has %d bytes, and the limit is %d", size, limit)
	return protocol.Response{Status: protocol.StatusTooLarge, Message: message}
}

// retryAfterExpiry reports whether a read has found an overdue record. The read then starts again after
// the expiry is applied. If the primary cannot log the expiry, only a wall-clock deadline counts, and the read fails.
func (e *Evaluator) retryAfterExpiry(op *Operation, keys [][]byte, stored []format.Record) bool {
	p := op.partition
	// If the wall clock was set back, the read would otherwise repeat without expiring anything.
	op.startedAt[format.WallClock] = min(op.startedAt[format.WallClock], e.wallTime)
	var overdueKeys [][]byte
	var overdue []format.Record
	for i, r := range stored {
		if r.IsOverdue(op.startedAt) {
			overdueKeys = append(overdueKeys, keys[i])
			overdue = append(overdue, r)
		}
	}
	switch {
	case len(overdue) > 0 && p.primary.CanPropose():
		p.expireOverdue(overdueKeys, overdue)
		e.await(op, operationRetrying, p.LastIndex())
	case slices.ContainsFunc(overdue, e.isPastWallDeadline):
		e.failUnloggedExpiry(op)
	default:
		return false
	}
	return true
}

// finishUncommittedRead responds with the newest records, which may not be committed yet.
func (e *Evaluator) finishUncommittedRead(op *Operation, found *keyLookup) {
	p := op.partition
	primary := p.primary
	records := found.records
	if !e.requireExpiry(op, records) {
		return
	}
	var dependency uint64
	size := 0
	for i := range records {
		current := primary.overlay.current(op.keys[i], records[i])
		records[i] = current.Record
		dependency = max(dependency, current.index)
		valueBytes := len(current.Value)
		if current.index == 0 {
			valueBytes = max(valueBytes, found.tooLarge) // The lookup may have discarded the stored value.
		}
		if found.valueLimit > 0 && valueBytes > found.valueLimit {
			op.Response = tooLargeResponse(valueBytes, found.valueLimit)
			e.await(op, operationEvaluated, dependency)
			return
		}
		size += valueBytes
		if size >= maxPageBytes {
			records = records[:i+1]
			break
		}
	}
	e.setRecords(op, records, p.LastIndex(), primary.clock)
	op.Response.Revision = e.lastRevision(primary)
	if op.Request.Op == protocol.OpGetForUpdate && op.Request.Keys[0].IsTagScope() {
		// The transaction reads committed records next. They must include the writes from before its claims.
		dependency = p.LastIndex()
	} else if op.Request.Op == protocol.OpGetForUpdate {
		e.complete(op) // The write that follows waits for the dependency.
		return
	}
	e.await(op, operationEvaluated, dependency)
}

// hasReached reports whether the local replica is in-sync and has applied a position.
func (p *partition) hasReached(position replog.Position) bool {
	assignment := p.evaluator.node.Topology().Partitions[p.Index()]
	own := assignment.Replica(p.evaluator.nodeID)
	inSync := p.IsActive() && own != nil && own.State == topology.ReplicaInSync
	return inSync && p.Applied().Compare(position) >= 0
}

func (e *Evaluator) startStaleRead(op *Operation) {
	p := op.partition
	hasDroppedKeys := e.drops.needsClear(&op.Request, p.Applied().ClearedDrop)
	if hasDroppedKeys || !p.hasReached(op.Request.After) {
		e.fail(op, protocol.StatusRedirect, "the replica on node "+e.nodeID+" is behind")
		return
	}
	if p.IsDamaged() || p.Applied().IsReplaying() {
		e.failDamaged(op)
		return
	}
	e.lookUpKeys(op)
}

func (e *Evaluator) finishStaleRead(op *Operation, l *lookup) {
	p := op.partition
	switch {
	case op.state == operationDone:
	case p.IsDropping() || op.Request.PartitionCount != e.node.Layout().Partitions:
		e.fail(op, protocol.StatusRedirect, "the replica on node "+e.nodeID+" was removed")
	case !e.requireTables(op):
	case p.isAheadOfCatalog():
		e.fail(op, protocol.StatusRedirect, "node "+e.nodeID+" does not have the current catalog yet")
	case l.unusable:
		e.failDamaged(op)
	case slices.ContainsFunc(l.keys.records, e.isPastWallDeadline):
		e.fail(op, protocol.StatusRedirect, "only the primary can decide whether the key has expired")
	default:
		e.completeRead(op, l, p.Applied().Clock)
	}
}

// failDamaged fails an operation that needs damaged keys. The sender retries while another replica may have them.
func (e *Evaluator) failDamaged(op *Operation) {
	p := op.partition
	message := fmt.Sprintf("the replica of %s on node %s is damaged", topology.PartitionID(p.Index()), e.nodeID)
	if p.Repair().MayRecover() {
		e.fail(op, protocol.StatusRedirect, message)
		return
	}
	e.fail(op, protocol.StatusDamaged, message+", and no reachable replica has an intact copy: "+
		"start the nodes that are down, or accept the loss with clusterkit promote and restore a backup")
}

// finishDamagedLookup ends a lookup of the primary whose result is unusable.
func (e *Evaluator) finishDamagedLookup(l *lookup) {
	switch {
	case l.op == nil:
		expiry := &l.primary.expiry[l.sweep.from.Clock()]
		expiry.running = false
		expiry.retryAt = e.clock.Now() + sweepRetryInterval
	case l.op.state != operationDone && e.requireServing(l.op):
		e.failDamaged(l.op)
	}
}
