package stats

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// This file counts requests. Every request runs its code, so it neither allocates nor locks.

// operation classifies a request in metrics and traces.
type operation uint8

// The reads precede the writes.
const (
	operationGet operation = iota
	operationGetStale
	operationGetForUpdate
	operationScan
	operationSet
	operationDelete
	operationUpdate
	operationMethod
	operationPropose
	operationTransact
	operationWatch
	operationCount
)

var operationNames = [operationCount]string{
	operationGet: "get", operationGetStale: "get_stale", operationGetForUpdate: "get_for_update",
	operationScan: "scan", operationSet: "set", operationDelete: "delete", operationUpdate: "update",
	operationMethod: "method", operationPropose: "propose", operationTransact: "transact", operationWatch: "watch",
}

func (o operation) isWrite() bool { return o >= operationSet && o <= operationTransact }

// classify returns the operation and the table of a valid request other than OpDescribe. The table of a
// transaction is the first one that it writes or reads. The table is "" if the request names none.
func classify(request *protocol.Request) (_ operation, table string) {
	if len(request.Keys) > 0 {
		table = request.Keys[0].Table
	}
	switch request.Op {
	case protocol.OpGetStale:
		return operationGetStale, table
	case protocol.OpGetForUpdate:
		return operationGetForUpdate, table
	case protocol.OpMethod:
		return operationMethod, table
	case protocol.OpWatchKey, protocol.OpWatchQuery:
		return operationWatch, table
	case protocol.OpChanges:
		return operationWatch, request.Range.Table
	case protocol.OpScan, protocol.OpExport, protocol.OpReadLog:
		return operationScan, request.Range.Table
	case protocol.OpWrite:
		return classifyWrite(&request.Write)
	}
	return operationGet, table
}

func classifyWrite(w *protocol.Write) (_ operation, table string) {
	switch {
	case w.Log.Kind == protocol.LogCommand:
		return operationPropose, w.Scope.Table
	case w.Scope.IsTagScope() && len(w.Mutations) > 0:
		return operationTransact, w.Mutations[0].Key.Table
	case w.Scope.IsTagScope() && len(w.Reads) > 0:
		return operationTransact, w.Reads[0].Key.Table
	case w.Scope.IsTagScope():
		return operationTransact, ""
	case len(w.Reads) > 0 || len(w.Mutations) == 0:
		return operationUpdate, w.Scope.Table
	case w.Mutations[0].Delete:
		return operationDelete, w.Mutations[0].Key.Table
	}
	return operationSet, w.Mutations[0].Key.Table
}

// Describe returns the name of a valid request's operation, and its table. The table is "" if it names none.
func Describe(request *protocol.Request) (name, table string) {
	operation, table := classify(request)
	if request.Op == protocol.OpDescribe {
		return "describe", table
	}
	return operationNames[operation], table
}

// FailureName returns why a node could not serve a request with the status, or "" if it could.
func FailureName(status protocol.Status) string { return failureNames[failureOf(status)] }

// failure is the reason why a node could not serve a request.
type failure uint8

const (
	// failureNone includes negative answers, such as a failed condition or an error of a method.
	failureNone failure = iota
	failureUnavailable
	failureOverloaded
	failureFull
	failureTooFewReplicas
	failureInvalid
	failureDenied
	failureCount
)

var failureNames = [failureCount]string{
	failureUnavailable: "unavailable", failureOverloaded: "overloaded", failureFull: "full",
	failureTooFewReplicas: "too_few_replicas", failureInvalid: "invalid", failureDenied: "denied",
}

func failureOf(status protocol.Status) failure {
	switch status {
	case protocol.StatusUnknown, protocol.StatusNoLease, protocol.StatusForgotten, protocol.StatusDamaged,
		protocol.StatusMachineStopped:
		return failureUnavailable
	case protocol.StatusOverloaded, protocol.StatusTooManyWatches, protocol.StatusTooManyBytes:
		return failureOverloaded
	case protocol.StatusDenied:
		return failureDenied
	case protocol.StatusFull:
		return failureFull
	case protocol.StatusTooFewReplicas:
		return failureTooFewReplicas
	case protocol.StatusInvalid, protocol.StatusTooLarge, protocol.StatusUnknownTable, protocol.StatusUnknownMethod,
		protocol.StatusKeyReused, protocol.StatusTableDropped:
		return failureInvalid
	}
	return failureNone
}

// Counters holds the statistics of a node's requests since its start. Its methods may be called concurrently.
type Counters struct {
	view attach.View
	// self and meter cache view.ID and view.Meter.
	self  string
	meter *load.Meter
	// tables caches the result of latestTables. tablesMu serializes its replacement.
	tables         atomic.Pointer[counterSet]
	tablesMu       sync.Mutex
	logWrites      histogram
	possibleLosses atomic.Int64
}

type tableCounters struct {
	id         tableID
	operations [operationCount]operationCounters
	watchers   atomic.Int64
	// conflicts counts the writes whose reads had changed.
	conflicts        atomic.Int64
	failedConditions atomic.Int64
	// unavailableCalls and unknownCalls count the requests of this node's router that gave up.
	unavailableCalls, unknownCalls atomic.Int64
}

type operationCounters struct {
	latency  histogram
	failures [failureCount]atomic.Int64
}

// NewCounters returns zero counters, which follow the tables in the catalog of a node.
func NewCounters(view attach.View) *Counters {
	c := &Counters{view: view, self: view.ID(), meter: view.Meter()}
	c.tables.Store(&counterSet{topology: &topology.Topology{}, byName: map[string]*tableCounters{"": {}}})
	return c
}

// ObserveLogWrite records the duration of a durable write to the log.
func (c *Counters) ObserveLogWrite(d time.Duration) { c.logWrites.observe(d) }

// CountPossibleLoss counts a failover that may have lost writes of a PrimaryOnly table.
func (c *Counters) CountPossibleLoss() { c.possibleLosses.Add(1) }

func (c *Counters) table(name string) *tableCounters {
	tables := c.latestTables().byName
	if table := tables[name]; table != nil {
		return table
	}
	return tables[""]
}

// Measurement is the state of a request that is counted when it completes. The zero value counts nothing.
type Measurement struct {
	table     *tableCounters
	arrived   time.Duration
	operation operation
	// canceled is set when the caller has left.
	canceled atomic.Bool
}

// Started reports whether the request must be passed to Counters.Finish.
func (m *Measurement) Started() bool { return m.table != nil }

// Cancel notes that the caller has left. It may run concurrently with Counters.Finish.
func (m *Measurement) Cancel() { m.canceled.Store(true) }

// Start begins to measure a valid request other than OpDescribe. now is the time of a monotonic clock.
func (c *Counters) Start(m *Measurement, request *protocol.Request, now time.Duration) {
	operation, table := classify(request)
	m.table = c.table(table)
	m.operation = operation
	m.arrived = now
	if operation == operationWatch {
		m.table.watchers.Add(1)
	}
}

// Finish counts a started request that has its response.
func (c *Counters) Finish(m *Measurement, op *tablestate.Operation, now time.Duration) {
	if m.operation == operationWatch {
		m.table.watchers.Add(-1)
	}
	status := op.Response.Status
	if status == protocol.StatusRedirect || status == protocol.StatusStaleCall {
		return // The sender corrects the request and sends it again.
	}
	latency := now - m.arrived
	failure := failureOf(status)
	if failure != failureNone && m.canceled.Load() && !m.hasTimedOut(op.Timeout, latency) {
		failure = failureNone // The caller has lost interest.
	}
	m.table.count(m.operation, status, failure, latency)
	if m.operation == operationTransact {
		c.countOtherTables(m, op, failure, latency)
	}
	if m.isLoad(op.Request.Op, failure) {
		c.countLoad(op.Request.Partition, op.Request.PartitionCount, loadKey(&op.Request))
		c.meter.Observe(latency, 0)
	}
}

// CountCachedRead counts a hit of the row cache as a request.
func (c *Counters) CountCachedRead(read *protocol.CachedRead, latency time.Duration) {
	operation := operationGet
	if read.Stale {
		operation = operationGetStale
	}
	c.table(read.Key.Table).count(operation, protocol.StatusOK, failureNone, latency)
	if !read.Stale {
		key, _ := protocol.HashTag(read.Key.Name)
		c.countLoad(read.Partition, read.PartitionCount, key)
	}
}

// hasTimedOut reports whether the likely reason for a cancellation is the caller's deadline. The protocol does
// not carry the reason.
func (m *Measurement) hasTimedOut(timeout, latency time.Duration) bool {
	return m.operation != operationWatch && timeout > 0 && latency > timeout/2
}

func (t *tableCounters) count(op operation, status protocol.Status, failure failure, latency time.Duration) {
	t.operations[op].latency.observe(latency)
	switch {
	case failure != failureNone:
		t.operations[op].failures[failure].Add(1)
	case status == protocol.StatusConflict:
		t.conflicts.Add(1)
	case status == protocol.StatusConditionFailed:
		t.failedConditions.Add(1)
	}
}

// countOtherTables counts a transaction once for each further table that it writes.
func (c *Counters) countOtherTables(m *Measurement, op *tablestate.Operation, failure failure, latency time.Duration) {
	counted := append(make([]*tableCounters, 0, 8), m.table)
	mutations := op.Request.Write.Mutations
	for i := range mutations {
		// The request has names in storage, unless the catalog has refused it.
		name := mutations[i].Key.Table
		if table := cmp.Or(c.latestTables().byStorage[name], c.table(name)); !slices.Contains(counted, table) {
			counted = append(counted, table)
			table.count(operationTransact, op.Response.Status, failure, latency)
		}
	}
}

// CountFailedCall counts a request that this node's router has given up. No other node may have seen it.
func (c *Counters) CountFailedCall(request *protocol.Request, err error) {
	if errors.Is(err, context.Canceled) {
		return
	}
	switch operation, table := classify(request); {
	case operation == operationWatch: // The watch polls again.
	case errors.Is(err, tableerr.ErrUnknown):
		c.table(table).unknownCalls.Add(1)
	default:
		c.table(table).unavailableCalls.Add(1)
	}
}
