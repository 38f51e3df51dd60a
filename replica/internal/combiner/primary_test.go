package combiner_test

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// This file models the engine. It makes the same checks in the same order, and must not protect a sender from any
// mistake that the engine would let through.

const keyLockTimeout = 250 * time.Millisecond

// entry is a write in a partition's log.
type entry struct {
	protocol.Write
	revision uint64
}

// primary is one partition in one epoch. All its data is in its log. cluster.mu guards the fields from log on.
type primary struct {
	// node is "" while the partition has no primary.
	node  string
	epoch uint64
	// ended is closed when the epoch ends.
	ended chan struct{}

	// log[i] has the index i+1. A failover may lose the entries after committed.
	log       []entry
	committed int
	// The primary has no receipts for the entries up to forgotten, and cannot validate reads from before that.
	forgotten int
	// retries has the highest attempt that the primary has evaluated of each call.
	retries map[protocol.CallID]int
	locks   map[protocol.Key]*keyLock
}

type keyLock struct {
	held chan struct{}
	id   uint64
}

// successor returns the primary of the next epoch, which has the first entries of the log.
func (p *primary) successor(node string, entries int) *primary {
	epoch := p.epoch + 1
	log := append(slices.Clone(p.log[:entries]), entry{revision: epoch << 32})
	return &primary{
		node: node, epoch: epoch, ended: make(chan struct{}), log: log, committed: len(log), forgotten: p.forgotten,
		retries: make(map[protocol.CallID]int), locks: make(map[protocol.Key]*keyLock),
	}
}

// serve handles an OpGetForUpdate or an OpWrite on a node.
func (c *cluster) serve(ctx context.Context, node string, request *protocol.Request) protocol.Response {
	if err := request.Validate(); err != nil {
		c.t.Errorf("got an invalid request: %v", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if request.PartitionCount != len(c.primaries) || c.primaries[request.Partition].node != node {
		return protocol.Response{Status: protocol.StatusRedirect}
	}
	p := c.primaries[request.Partition]
	var response protocol.Response
	switch {
	case c.inject(faultRefusal):
		response.Status = pick(c.random, protocol.StatusOverloaded, protocol.StatusNoLease,
			protocol.StatusTooFewReplicas, protocol.StatusUnknownTable)
		p.unlock(request.Write.Scope, request.Write.LockID)
	case request.Op == protocol.OpGetForUpdate:
		response = c.readForUpdate(ctx, p, request.Keys[0], request.LockID)
	default:
		response = c.write(ctx, p, &request.Write)
	}
	response.Epoch = c.primaries[request.Partition].epoch
	response.Position = replog.Position{Epoch: p.epoch, Index: uint64(p.committed)}
	c.reached.add(statusEvent(response.Status))
	return response
}

// readForUpdate returns the newest value, even if it is uncommitted. It releases c.mu while it waits for the lock.
func (c *cluster) readForUpdate(ctx context.Context, p *primary, key protocol.Key, lockID uint64) protocol.Response {
	if p.locks[key] == nil {
		p.locks[key] = &keyLock{held: make(chan struct{}, 1)}
	}
	lock := p.locks[key]
	status := protocol.StatusOK
	c.mu.Unlock()
	select {
	case lock.held <- struct{}{}:
	case <-p.ended:
		status = protocol.StatusRedirect
	case <-ctx.Done():
		status = protocol.StatusOverloaded
	}
	c.mu.Lock()
	if status != protocol.StatusOK {
		return protocol.Response{Status: status}
	}
	lock.id = lockID
	c.after(keyLockTimeout, func() { p.unlock(key, lockID) })
	record, _ := p.lookUp(key)
	return protocol.Response{
		Records: []protocol.Record{record}, ReadIndex: uint64(len(p.log)), Revision: p.lastRevision(), LockID: lockID,
	}
}

func (p *primary) unlock(key protocol.Key, lockID uint64) {
	if lock := p.locks[key]; lock != nil && lockID != 0 && lock.id == lockID {
		lock.id = 0
		<-lock.held
	}
}

func (p *primary) lastRevision() uint64 { return p.log[len(p.log)-1].revision }

// lookUp returns the newest record of a key, and the index of its last change.
func (p *primary) lookUp(key protocol.Key) (protocol.Record, uint64) {
	for i := range slices.Backward(p.log) {
		for _, m := range slices.Backward(p.log[i].Mutations) {
			switch {
			case m.Key != key:
			case m.Delete:
				return protocol.Record{}, uint64(i + 1)
			default:
				return protocol.Record{Exists: true, Value: m.Value, Revision: p.log[i].revision}, uint64(i + 1)
			}
		}
	}
	return protocol.Record{}, 0
}

// write evaluates a write. It releases c.mu while it waits for the commit of the entries that it has seen.
func (c *cluster) write(ctx context.Context, p *primary, w *protocol.Write) protocol.Response {
	response := p.check(w, time.Now().Before(c.fullUntil))
	if response.Status.ConcernsCall() && w.IsCheck() {
		response.Result = nil
		response.Refusals = p.listRefusals(w)
		c.reached.add(eventScreened)
	}
	if response.Retried {
		c.reached.add(eventFoundReceipt)
	}
	proposed := response.Status == protocol.StatusOK && len(w.Mutations) > 0
	if proposed {
		response.Revision = p.lastRevision() + uint64(len(w.Calls))
		p.log = append(p.log, entry{Write: *w, revision: response.Revision})
	}
	p.unlock(w.Scope, w.LockID)
	dependency := len(p.log)
	if dependency == p.committed {
		return response
	}

	c.mu.Unlock()
	waited := wakeup.Sleep(ctx, c.random.upTo(10*time.Millisecond))
	c.mu.Lock()
	switch {
	case waited && slices.Contains(c.primaries, p):
		p.committed = max(p.committed, dependency)
		return response
	case proposed:
		return protocol.Response{Status: protocol.StatusUnknown}
	case waited:
		return protocol.Response{Status: protocol.StatusRedirect}
	}
	return protocol.Response{Status: protocol.StatusOverloaded}
}

// check returns the first reason to refuse a write, or StatusOK.
func (p *primary) check(w *protocol.Write, isFull bool) protocol.Response {
	for i := range w.Calls {
		if response := p.checkAttempt(&w.Calls[i]); response.Status != protocol.StatusOK {
			response.Call = i
			return response
		}
	}
	for i := range w.Calls {
		if response := p.checkIdempotencyKey(w.Scope, &w.Calls[i]); response.Status != protocol.StatusOK {
			response.Call = i
			return response
		}
	}
	for _, read := range w.Reads {
		_, changed := p.lookUp(read.Key)
		if w.ReadEpoch != p.epoch || read.Index < uint64(p.forgotten) || read.Index < changed {
			return protocol.Response{Status: protocol.StatusConflict}
		}
	}
	if isFull && slices.ContainsFunc(w.Mutations, func(m protocol.Mutation) bool { return !m.Delete }) {
		return protocol.Response{Status: protocol.StatusFull}
	}
	return protocol.Response{}
}

func (p *primary) listRefusals(w *protocol.Write) (refusals []protocol.Refusal) {
	for i := range w.Calls {
		single := p.check(&protocol.Write{Scope: w.Scope, Calls: w.Calls[i : i+1]}, false)
		if single.Status != protocol.StatusOK {
			refusals = append(refusals, protocol.Refusal{
				Call: i, Status: single.Status, Result: single.Result, Revision: single.Revision,
			})
		}
	}
	return refusals
}

// checkAttempt searches for a receipt only if Attempt is above 0, and only after Since.
func (p *primary) checkAttempt(call *protocol.Call) protocol.Response {
	since := int(call.Since.Index)
	searchable := p.forgotten <= since && since <= len(p.log)
	switch {
	case call.Epoch != p.epoch:
		return protocol.Response{Status: protocol.StatusStaleCall}
	case call.Attempt < p.retries[call.ID]:
		return protocol.Response{Status: protocol.StatusForgotten}
	case call.Attempt == 0 && !searchable:
		return protocol.Response{Status: protocol.StatusStaleCall}
	case call.Attempt == 0:
		return protocol.Response{}
	}
	for i := max(since, p.forgotten); i < len(p.log); i++ {
		for _, earlier := range p.log[i].Calls {
			if earlier.ID == call.ID && !earlier.Failed {
				return protocol.Response{
					Status: protocol.StatusDuplicate, Retried: true,
					Result: earlier.Result, Revision: p.log[i].revision,
				}
			}
		}
	}
	if !searchable {
		return protocol.Response{Status: protocol.StatusForgotten}
	}
	p.retries[call.ID] = call.Attempt
	return protocol.Response{}
}

// checkIdempotencyKey searches the whole log, because the engine stores idempotency keys as records.
func (p *primary) checkIdempotencyKey(scope protocol.Key, call *protocol.Call) protocol.Response {
	if call.IdempotencyKey == "" {
		return protocol.Response{}
	}
	for _, e := range p.log {
		for _, earlier := range e.Calls {
			switch {
			case e.Scope != scope || earlier.IdempotencyKey != call.IdempotencyKey || earlier.Failed:
			case earlier.Fingerprint != call.Fingerprint:
				return protocol.Response{Status: protocol.StatusKeyReused}
			default:
				return protocol.Response{Status: protocol.StatusDuplicate, Result: earlier.Result, Revision: e.revision}
			}
		}
	}
	return protocol.Response{}
}
