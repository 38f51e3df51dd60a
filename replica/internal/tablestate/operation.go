package tablestate

import (
	"container/list"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
)

// operationState is the stage of an operation.
type operationState uint8

const (
	// operationPending has not been evaluated. It waits for the epoch, admission, a lock or a lookup.
	operationPending operationState = iota
	// operationRetrying waits for an entry, and then starts again.
	operationRetrying
	// operationEvaluated has its response, which depends on an entry of another operation.
	operationEvaluated
	// operationProposed has its response, and waits for its own entry.
	operationProposed
	// operationParked is a watch that waits for a change.
	operationParked
	operationDone
)

// Operation is a request while the engine works on it. The driver must not touch Request or Response from
// Submit until the operation appears in Effects.Completed, which happens exactly once.
type Operation struct {
	// Request must be valid, and have the table's default in the place of a zero Mutation.TTL.
	// The engine does not handle OpMethod, OpDescribe and queries.
	Request protocol.Request
	// Timeout is how long the caller waits, from Submit. Zero means no limit.
	Timeout time.Duration
	// PrimaryOnly means that all tables of the request use primary-only acknowledgement.
	PrimaryOnly bool
	// Mixed means that only some of them do.
	Mixed bool
	// ReadOnly means that the sender may write no key, so no attempt of its calls has an effect. The primary
	// keeps no record of these attempts. The caller must have refused mutations and idempotency keys.
	ReadOnly bool
	// Remote means that the request has crossed the network, which costs more than a lookup of one key. The row
	// cache therefore takes its records only if they are read repeatedly.
	Remote bool
	// Response may point into log entries and the cache, so the driver must not modify its byte slices.
	Response protocol.Response
	// ProposedIndex is the log entry that the operation has appended, or 0. ProposedAt is the argument of
	// Advance at that time. The driver may read them when the operation is complete.
	ProposedIndex uint64
	ProposedAt    time.Duration
	// Export is the result of a successful OpExport.
	Export *Export
	// Tail is the result of an OpReadLog that has found entries. The driver completes Response with it.
	Tail *Tail
	// Context is for the driver's own use.
	Context any

	state     operationState
	submitted time.Duration
	partition *partition
	// element is the operation's place in primary.operations, or nil.
	element *list.Element
	// keys are the storage keys of Request.Keys, or those of a write's mutations and then of its calls.
	// The key of a superseded mutation is nil, because it needs no lookup.
	keys [][]byte
	// startedAt is the time when the operation first started. A read expires the records that were
	// overdue then.
	startedAt  format.Clocks
	hasStarted bool
	// waitIndex is the entry that the operation waits for.
	waitIndex uint64
	// awaitedWrites means that a scan or a backup has waited for the writes that were acknowledged early.
	awaitedWrites bool
	// scanRestarts counts the lookups of a scan during which a record has appeared in the skipped range.
	scanRestarts uint8
	// queuedBytes and reservedBytes are the size of a write while it is queued or admitted.
	queuedBytes, reservedBytes int
	caller                     locks.Caller
	watch                      watchState
}

// Submit starts an operation. The driver should first wait until TopologyVersion has reached that of the request.
func (e *Evaluator) Submit(op *Operation) {
	op.submitted = e.clock.Monotonic()
	request := &op.Request
	p := e.route(request.Partition, request.PartitionCount)
	if p == nil {
		e.fail(op, protocol.StatusRedirect, "node "+e.nodeID+" does not have the partition")
		return
	}
	op.partition = p
	op.caller = locks.Caller{Request: request, Context: op}
	if !e.locateKeys(op) {
		e.fail(op, protocol.StatusInvalid, "a key does not belong to the partition")
		return
	}
	if request.CatalogVersion == 0 {
		request.CatalogVersion = e.node.Topology().Version
	}
	if !e.requireTables(op) {
		return
	}
	if request.Op == protocol.OpGetStale {
		e.startStaleRead(op)
		return
	}
	if request.Op == protocol.OpReadLog && request.Through != (replog.Position{}) {
		e.readLogOfReplica(op)
		return
	}
	if p.primary == nil {
		e.fail(op, protocol.StatusRedirect, "node "+e.nodeID+" is not the primary")
		return
	}
	p.Wake()
	op.element = p.primary.operations.PushBack(op)
	if !p.primary.IsOpen() && !p.primary.IsRevoked() {
		p.primary.opening = append(p.primary.opening, op)
		return
	}
	e.start(op)
	p.ScheduleWork()
}

// locateKeys sets op.keys. It reports whether all keys of the request belong to its partition.
func (e *Evaluator) locateKeys(op *Operation) bool {
	request := &op.Request
	belong := true
	locate := func(name string) (ordinal int) {
		partition, ordinal := e.node.Layout().Locate(e.hash, name)
		belong = belong && partition == request.Partition
		return ordinal
	}
	if request.Op != protocol.OpWrite {
		op.keys = make([][]byte, len(request.Keys))
		size := 0
		for _, key := range request.Keys {
			size += format.KeyPrefixBytes + len(key.Table) + 1 + len(key.Name)
		}
		free := make([]byte, 0, size) // One allocation holds all keys.
		for i, key := range request.Keys {
			prefix := format.AppendKeyPrefix(free, locate(key.Name), format.KindData)
			stored := format.AppendQualifiedName(prefix, key.Table, key.Name)
			op.keys[i], free = slices.Clip(stored), stored[len(stored):]
		}
		return belong
	}

	w := &request.Write
	op.keys = make([][]byte, len(w.Mutations)+len(w.Calls))
	for i := w.Superseded(); i < len(w.Mutations); i++ {
		key := w.Mutations[i].Key
		op.keys[i] = format.DataKey(locate(key.Name), key.Table, key.Name)
	}
	for i := range w.Calls {
		if key := w.Calls[i].IdempotencyKey; key != "" {
			op.keys[len(w.Mutations)+i] = format.IdempotencyKey(locate(w.Scope.Name), w.Scope, key)
		}
	}
	for i := range w.Reads {
		locate(w.Reads[i].Key.Name)
	}
	if w.Log.Kind == protocol.LogCommand {
		locate(w.Scope.Name)
	}
	return belong
}

// start begins or repeats the work of an operation on the primary.
func (e *Evaluator) start(op *Operation) {
	op.state = operationPending
	if !e.requireServing(op) || e.awaitClear(op) {
		return
	}
	if !op.hasStarted {
		op.startedAt = e.clocks(op.partition.primary.clock)
		op.hasStarted = true
	}
	switch op.Request.Op {
	case protocol.OpGet, protocol.OpWatchKey:
		e.lookUpKeys(op)
	case protocol.OpGetForUpdate:
		op.partition.primary.locks.Acquire(&op.caller)
	case protocol.OpScan:
		e.startScan(op)
	case protocol.OpExport:
		e.startExport(op)
	case protocol.OpReadLog:
		e.readLogOfPrimary(op)
	case protocol.OpChanges:
		e.startChanges(op)
	case protocol.OpWrite:
		e.enqueueWrite(op)
	default:
		e.fail(op, protocol.StatusInvalid, fmt.Sprintf("the engine does not handle operation %d", op.Request.Op))
	}
}

// requireServing fails the operation unless checkServing succeeds. Otherwise it advances the clock.
func (e *Evaluator) requireServing(op *Operation) bool {
	status, message := op.partition.checkServing()
	if status != protocol.StatusOK {
		e.fail(op, status, message)
		return false
	}
	op.partition.advanceClock(true)
	return true
}

// await makes an operation wait for the entry with the given index. The state says what happens then.
func (e *Evaluator) await(op *Operation, state operationState, index uint64) {
	p := op.partition
	op.state = state
	op.waitIndex = index
	switch {
	case index <= p.Applied().Index:
		e.resume(op)
	case op.PrimaryOnly && state != operationRetrying && p.primary.mayRespondBeforeApply(index):
		p.primary.awaitingLog = append(p.primary.awaitingLog, op)
	default:
		p.primary.awaitingApply = append(p.primary.awaitingApply, op)
	}
}

// mayRespondBeforeApply reports whether a response may depend on an unapplied entry. It must not imply a Mixed write,
// because the readers of that write's other tables do not see it yet.
func (pr *primary) mayRespondBeforeApply(index uint64) bool {
	return len(pr.mixed) == 0 || index < pr.mixed[0]
}

func (e *Evaluator) resume(op *Operation) {
	if op.state == operationRetrying {
		e.start(op)
	} else {
		e.complete(op)
	}
}

// resumeThrough resumes the operations in a list that wait for entries up to index.
func (e *Evaluator) resumeThrough(operations *[]*Operation, index uint64) {
	waiting := *operations
	*operations = nil // resume may add operations
	remaining := waiting[:0]
	for _, op := range waiting {
		switch {
		case op.state == operationDone:
		case op.waitIndex <= index:
			e.resume(op)
		default:
			remaining = append(remaining, op)
		}
	}
	clear(waiting[len(remaining):])
	*operations = append(remaining, *operations...)
}

// releasePrimaryOnly acknowledges the operations whose entries are on the primary's disk. Admission
// limits how many of them are uncommitted. Without a lease a successor may exist, so they wait for the commit.
func (p *partition) releasePrimaryOnly() {
	primary := p.primary
	if len(primary.awaitingLog) == 0 {
		return
	}
	index := p.Commit()
	if p.primary.HasLease() && p.primary.CanCommit() {
		index = p.Stored()
	} else if p.primary.HasLease() && primary.IsOpen() && !primary.IsRevoked() {
		p.releaseLoggedReads()
	}
	if index > primary.releasedIndex || primary.awaitingLog[len(primary.awaitingLog)-1].waitIndex <= index {
		primary.releasedIndex = index
		primary.maxReleasedIndex = max(primary.maxReleasedIndex, index)
		p.evaluator.resumeThrough(&primary.awaitingLog, index)
	}
}

// releaseLoggedReads completes the reads in awaitingLog whose entries are on the primary's disk. A partition
// below MinInSyncReplicas commits nothing, but it still serves reads.
func (p *partition) releaseLoggedReads() {
	for _, op := range p.primary.awaitingLog {
		if op.state != operationDone && op.Request.Op == protocol.OpGet && op.waitIndex <= p.Stored() {
			p.evaluator.complete(op)
		}
	}
}

// Cancel completes an operation whose caller has left. It does nothing if the operation is complete.
func (e *Evaluator) Cancel(op *Operation) {
	if op.state == operationDone {
		return
	}
	e.abort(op, protocol.StatusOverloaded, "the request was canceled")
	if op.element != nil {
		op.partition.ScheduleWork()
	}
}

// maxWaitWithoutLease is the age from which a primary without a lease gives an operation back to its router. The
// commit may never come, and only the router can turn to a successor, or give up because its node is stopping.
const maxWaitWithoutLease = 2 * time.Second

// timesOutAt returns the monotonic time from which expireOperations ends the operation. A watch ends early enough for
// its response to reach the caller.
func (op *Operation) timesOutAt() time.Duration {
	switch {
	case op.Timeout <= 0 || op.Timeout > format.Never-op.submitted:
		return format.Never
	case op.state == operationParked:
		return op.submitted + op.Timeout - 2*timeoutScanInterval
	}
	return op.submitted + op.Timeout
}

// expireOperations completes the operations that have waited too long, and the watches that have to end.
func (p *partition) expireOperations(hasLease bool) {
	e := p.evaluator
	primary := p.primary
	var due []*Operation
	for element := primary.operations.Front(); element != nil; element = element.Next() {
		op := element.Value.(*Operation)
		age := e.clock.Monotonic() - op.submitted
		timedOut := e.clock.Monotonic() >= op.timesOutAt()
		needsLease := op.state == operationParked || age >= maxWaitWithoutLease
		if timedOut || (needsLease && !hasLease && !primary.IsRevoked()) {
			due = append(due, op)
		}
	}
	for _, op := range due {
		switch op.state {
		case operationDone:
		case operationParked:
			e.endIdleWatch(op)
		default:
			e.abort(op, protocol.StatusOverloaded, "the request timed out while it waited for the replicas")
		}
	}
	isDone := func(op *Operation) bool { return op.state == operationDone }
	lists := []*[]*Operation{&primary.opening, &primary.queue, &primary.awaitingApply, &primary.awaitingLog}
	for _, operations := range lists {
		*operations = slices.DeleteFunc(*operations, isDone)
	}
	primary.pruneRetries(p.LastIndex())
}

// abort fails an operation at any stage. If it has an entry in the log, the outcome is unknown.
func (e *Evaluator) abort(op *Operation, status protocol.Status, message string) {
	if op.state == operationProposed {
		status = protocol.StatusUnknown
	}
	e.fail(op, status, message)
}

func (e *Evaluator) fail(op *Operation, status protocol.Status, message string) {
	op.Response = protocol.Response{Status: status, Message: message}
	e.complete(op)
}

// complete releases the resources of an operation and returns its response to the driver.
func (e *Evaluator) complete(op *Operation) {
	op.state = operationDone
	response := &op.Response
	if t := e.node.Topology(); t != nil {
		response.TopologyVersion = t.Version
		if index := op.Request.Partition; index < len(t.Partitions) {
			response.Epoch = t.Partitions[index].Epoch
		}
	}
	e.effects.Completed = append(e.effects.Completed, op)
	if op.Request.Op == protocol.OpGet {
		e.effects.reads++
	}
	if op.element == nil {
		return
	}
	p := op.partition
	p.primary.operations.Remove(op.element)
	p.primary.watchers.remove(op)
	e.releaseAdmission(op)
	if response.Position == (replog.Position{}) && p.primary.IsOpen() {
		response.Position = p.Applied().Position
	}
	p.primary.locks.Finish(&op.caller, response.Status)
}

// Refuse completes an operation with StatusRedirect. The driver calls it in the place of Submit.
func (e *Evaluator) Refuse(op *Operation, message string) {
	e.fail(op, protocol.StatusRedirect, message)
}
