package engine

import "github.com/skshohagmiah/clusterkit/replica/internal/protocol"

// Backpressure
//
// An entry stays in memory until it is applied, and a log rotation must fit all such entries in one segment.
// Admission therefore limits the unapplied bytes at three levels:
//
//	maxPartitionBytes   one partition, so that a busy or stalled one leaves room for the others
//	maxProposedBytes    all primaries of the node, so that they leave room for its followers
//	maxUnappliedBytes   all replicas of the node
//
// Without the second limit, nodes whose logs are full of their own entries would wait for each other forever.
//
// A write that finds no room waits in primary.queue, and admitBlocked serves those queues in round-robin order when
// storage has made progress. The write fails with StatusOverloaded if the queues are full, or if it has used half of
// its timeout. A follower has no queue. It drops the entries that it has no room for, and resumeStarved requests them
// again. Its primary cannot commit them until then, so the backpressure reaches the writers.
//
// Invariant: a write counts as unapplied from its admission on, so concurrent lookups cannot claim the same room.
// The engine tests a limit before it adds the bytes, so one write may cross it; Config.SegmentBytes allows for that.
//
// A failover redirects the queued writes. Proposed entries keep their room until they are applied or discarded.

// enqueueWrite makes a write wait until its partition has room.
func (e *Engine) enqueueWrite(op *Operation) {
	p := op.partition
	size := op.Request.Write.Size()
	if len(p.primary.queue) == 0 && e.blocked.Len() == 0 && e.hasRoomFor(p, size) {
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
	e.blocked.Push(p.index)
	e.admitQueued(p)
}

// requireQueueRoom fails a write that does not fit in the node's queues. When they are full, a partition may
// still queue one write, so that others cannot starve it. Clients leave a quarter of the room to the nodes.
func (e *Engine) requireQueueRoom(op *Operation, size int) bool {
	limit := e.config.QueueBytes
	if op.Request.ForClient {
		limit -= limit / 4
	}
	if e.queuedBytes+size <= limit || op.partition.primary.queuedBytes == 0 {
		return true
	}
	e.fail(op, protocol.StatusOverloaded, "the write queue of node "+e.config.NodeID+" is full")
	return false
}

// setQueuedBytes sets the bytes that a write counts against Config.QueueBytes.
func (e *Engine) setQueuedBytes(op *Operation, size int) {
	e.queuedBytes += size - op.queuedBytes
	op.partition.primary.queuedBytes += size - op.queuedBytes
	op.queuedBytes = size
}

// hasRoomFor reports whether the partition may admit a write of the given size. A small write to a partition
// that uses little of the log has a higher limit, so that large writes elsewhere do not delay it.
func (e *Engine) hasRoomFor(p *partition, size int) bool {
	used := p.usage.unapplied
	nodeLimit := e.config.maxProposedBytes()
	if e.topology.MinInSyncReplicas() > 2 {
		// SendLimit does not order the entries of a partition that is below the minimum, so those of all
		// primaries must fit in each log together.
		nodeLimit = min(nodeLimit, e.config.maxUnappliedBytes()/(3*len(e.topology.Nodes)))
	}
	if used+size < e.config.quantumBytes()/8 {
		nodeLimit *= 2
	}
	return e.hasLogRoom() && e.usage.proposed < nodeLimit && used < e.config.maxPartitionBytes()
}

// admitBlocked gives each partition with queued writes a chance to admit them. Those that have admitted
// some go behind those that have not.
func (e *Engine) admitBlocked() {
	var served []int
	for range e.blocked.Len() {
		p := e.partition(e.blocked.Pop())
		if p == nil || p.primary == nil {
			continue
		}
		queued := len(p.primary.queue)
		e.admitQueued(p)
		switch len(p.primary.queue) {
		case 0:
		case queued:
			e.blocked.Push(p.index)
		default:
			served = append(served, p.index)
		}
		e.scheduleWork(p)
	}
	for _, index := range served {
		e.blocked.Push(index)
	}
}

func (e *Engine) admitQueued(p *partition) {
	primary := p.primary
	// A partition that cannot commit needs no room to refuse its writes.
	for len(primary.queue) > 0 && (e.hasRoomFor(p, primary.queue[0].queuedBytes) || !e.canCommit(p)) {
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
func (e *Engine) releaseAdmission(op *Operation) {
	e.setQueuedBytes(op, 0)
	if op.reservedBytes > 0 {
		op.partition.primary.reservedBytes -= op.reservedBytes
		op.reservedBytes = 0
		e.updateUsage(op.partition)
	}
}

// admit looks up the records that a write depends on. A plain put without a TTL depends on none, unless
// checkSpace is going to refuse it or delayWrite needs the remaining TTL.
func (e *Engine) admit(op *Operation, size int) {
	p := op.partition
	p.primary.lastRoomAt = e.clock.Now()
	mayBeBlind := p.primary.lag.FullNode() == "" && !p.primary.locks.IsClaimed(&op.caller)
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
	p.primary.reservedBytes += size
	e.updateUsage(p)
	e.startLookup(p, &lookup{op: op, keys: keyLookup{keys: missing}})
}

func isBlind(m *protocol.Mutation) bool {
	return !m.Delete && m.Condition == protocol.Always && m.TTL <= 0
}
