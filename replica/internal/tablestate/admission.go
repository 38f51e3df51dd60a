package tablestate

import "github.com/skshohagmiah/clusterkit/replica/internal/protocol"

// Admission
//
// The log has limited room for entries that are not applied yet; see replication/usage.go. Suppose a follower's disk
// stalls, and a partition has used its 1 MiB. The next write waits in primary.queue. When storage has made progress,
// admitBlocked serves the queues of all partitions in round-robin order. If the caller allows 5 s and the write is
// still queued after 2.5 s, it fails with StatusOverloaded. So does a write that finds the node's queues full.
//
// Invariant: a write counts as unapplied from its admission on, so concurrent lookups cannot claim the same room.
//
// A failover redirects the queued writes. Proposed entries keep their room until they are applied or discarded.

// enqueueWrite makes a write wait until its partition has room.
func (e *Evaluator) enqueueWrite(op *Operation) {
	p := op.partition
	size := op.Request.Write.Size()
	if len(p.primary.queue) == 0 && e.blocked.Len() == 0 && p.primary.HasRoomFor(size) {
		e.admit(op, size)
		return
	}
	if !e.requireWritable(op) {
		return
	}
	if !e.requireQueueRoom(op, size) {
		return
	}
	e.setQueuedBytes(op, size)
	p.primary.queue = append(p.primary.queue, op)
	e.blocked.Push(p.Index())
	p.admitQueued()
}

// requireQueueRoom fails a write that does not fit in the node's queues. When they are full, a partition may
// still queue one write, so that others cannot starve it. Clients leave a quarter of the room to the nodes.
func (e *Evaluator) requireQueueRoom(op *Operation, size int) bool {
	limit := e.config.QueueBytes
	if op.Request.ForClient {
		limit -= limit / 4
	}
	if e.queuedBytes+size <= limit || op.partition.primary.queuedBytes == 0 {
		return true
	}
	e.fail(op, protocol.StatusOverloaded, "the write queue of node "+e.nodeID+" is full")
	return false
}

// setQueuedBytes sets the bytes that a write counts against Config.QueueBytes.
func (e *Evaluator) setQueuedBytes(op *Operation, size int) {
	e.queuedBytes += size - op.queuedBytes
	op.partition.primary.queuedBytes += size - op.queuedBytes
	op.queuedBytes = size
}

// admitBlocked gives each partition with queued writes a chance to admit them. Those that have admitted
// some go behind those that have not.
func (e *Evaluator) admitBlocked() {
	var served []int
	for range e.blocked.Len() {
		p := e.partition(e.blocked.Pop())
		if p == nil || p.primary == nil {
			continue
		}
		queued := len(p.primary.queue)
		p.admitQueued()
		switch len(p.primary.queue) {
		case 0:
		case queued:
			e.blocked.Push(p.Index())
		default:
			served = append(served, p.Index())
		}
		p.ScheduleWork()
	}
	for _, index := range served {
		e.blocked.Push(index)
	}
}

func (p *partition) admitQueued() {
	e := p.evaluator
	primary := p.primary
	// A partition that cannot commit needs no room to refuse its writes.
	for len(primary.queue) > 0 && (p.primary.HasRoomFor(primary.queue[0].queuedBytes) || !p.primary.CanCommit()) {
		op := primary.queue[0]
		primary.queue[0] = nil
		primary.queue = primary.queue[1:]
		switch {
		case op.state == operationDone:
		case op.Timeout > 0 && e.clock.Monotonic()-op.submitted > op.Timeout/2:
			// Load shedding. Otherwise every write in a long queue would finish just after its caller has left.
			e.fail(op, protocol.StatusOverloaded, "the write waited for more than half of its timeout")
		default:
			size := op.queuedBytes
			e.releaseAdmission(op)
			e.admit(op, size)
		}
	}
}

// releaseAdmission returns the bytes that a write has queued or reserved.
func (e *Evaluator) releaseAdmission(op *Operation) {
	e.setQueuedBytes(op, 0)
	if op.reservedBytes > 0 {
		op.partition.primary.Reserve(-op.reservedBytes)
		op.reservedBytes = 0
	}
}

// admit looks up the records that a write depends on. A plain put without a TTL depends on none, unless
// checkSpace is going to refuse it or delayWrite needs the remaining TTL.
func (e *Evaluator) admit(op *Operation, size int) {
	p := op.partition
	p.primary.lastRoomAt = e.clock.Now()
	mayBeBlind := p.primary.FullNode() == "" && !p.primary.locks.IsClaimed(&op.caller)
	mutations := op.Request.Write.Mutations
	var missing [][]byte
	for i, key := range op.keys {
		if key == nil || (mayBeBlind && i < len(mutations) && isBlind(&mutations[i])) {
			continue
		}
		if missing == nil {
			missing = make([][]byte, len(op.keys))
		}
		missing[i] = key
	}
	if missing == nil {
		e.evaluateWrite(op, nil)
		return
	}
	if !e.requireWritable(op) {
		return
	}
	op.reservedBytes = size
	p.primary.Reserve(size)
	p.startLookup(&lookup{op: op, keys: keyLookup{keys: missing, expectsAbsent: addsManyKeys(mutations)}})
}

func isBlind(m *protocol.Mutation) bool {
	return !m.Delete && m.Condition == protocol.Always && m.TTL <= 0
}
