package engine

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

const (
	// maxSearchEntries is how far back the primary searches its log, for a retry or to validate a read.
	maxSearchEntries = 1 << 16
	// maxFirstAttemptLag is how many entries Call.Since may be behind in a first attempt. The margin to
	// maxSearchEntries leaves time for retries.
	maxFirstAttemptLag = maxSearchEntries / 4
	// maxResendBytes is the size above which refreshing a trimmed Call.Since is not worth resending the write.
	maxResendBytes = 16 << 10
	// maxRetries limits the number of retried calls that a primary remembers.
	maxRetries = 1 << 14
)

// enqueueWrite makes a write wait until its partition has room.
func (e *Engine) enqueueWrite(op *Operation) {
	p := op.partition
	size := op.Request.Write.Size()
	if len(p.primary.queue) == 0 && e.blocked.len() == 0 && e.hasRoomFor(p, size) {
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
	e.blocked.push(p.index)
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
//
// Both limits leave room for the entries of other primaries. Nodes whose logs are full of their own entries
// would wait for each other forever.
func (e *Engine) hasRoomFor(p *partition, size int) bool {
	used := p.usage.unapplied
	nodeLimit := e.config.maxProposedBytes()
	if e.topology.MinInSyncReplicas() > 2 {
		// sendLimit does not order the entries of a partition that is below the minimum, so those of all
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
	for range e.blocked.len() {
		p := e.partition(e.blocked.pop())
		if p == nil || p.primary == nil {
			continue
		}
		queued := len(p.primary.queue)
		e.admitQueued(p)
		switch len(p.primary.queue) {
		case 0:
		case queued:
			e.blocked.push(p.index)
		default:
			served = append(served, p.index)
		}
		e.scheduleWork(p)
	}
	for _, index := range served {
		e.blocked.push(index)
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
		case op.Timeout > 0 && e.now-op.submitted > op.Timeout/2:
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
// checkSpace is going to refuse it.
func (e *Engine) admit(op *Operation, size int) {
	p := op.partition
	p.primary.lastRoomAt = e.uptime
	hasSpace := e.fullNode(p) == ""
	mutations := op.Request.Write.Mutations
	var missing [][]byte
	for i, key := range op.keys {
		if key == nil || (hasSpace && i < len(mutations) && isBlind(&mutations[i])) {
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
	e.startLookup(p, &Lookup{op: op, keys: keyLookup{keys: missing}})
}

func isBlind(m *protocol.Mutation) bool {
	return !m.Delete && m.Condition == protocol.Always && m.TTL <= 0
}

// requireWritable fails a write that the partition cannot accept now.
func (e *Engine) requireWritable(op *Operation) bool {
	if !e.requireServing(op) {
		return false
	}
	p := op.partition
	w := &op.Request.Write
	if !e.hasRevisions(p.primary) {
		e.fail(op, protocol.StatusOverloaded, "the partition waits for the Raft leader to reserve more revisions")
		return false
	}
	// A repetition confirms an earlier write, which must be on enough disks too.
	mayRepeat := slices.ContainsFunc(w.Calls, func(c protocol.Call) bool {
		return c.Attempt > 0 || c.IdempotencyKey != ""
	})
	if (len(w.Mutations) > 0 || mayRepeat) && !e.canCommit(p) {
		e.fail(op, protocol.StatusTooFewReplicas, fmt.Sprintf(
			"partition %d has %d in-sync replicas and MinInSyncReplicas is %d: restore a node or lower the setting",
			p.index, p.replica.InSync(), e.topology.MinInSyncReplicas()))
		return false
	}
	return true
}

// fullNode returns a node that must store the partition's writes and has no space for more data, or "".
func (e *Engine) fullNode(p *partition) string {
	if e.diskFull {
		return e.config.NodeID
	}
	for _, m := range p.primary.followers() {
		if m.follower.Required && m.peer.diskFull {
			return m.peer.id
		}
	}
	return ""
}

// evaluateWrite decides the outcome of a write. stored holds the records of op.keys, or is nil if the
// write needs none.
func (e *Engine) evaluateWrite(op *Operation, stored []record) {
	e.releaseAdmission(op)
	if !e.requireWritable(op) {
		return
	}
	p := op.partition
	if stored != nil {
		e.expireOverdue(p, op.keys, stored)
	}
	v := evaluation{engine: e, partition: p, op: op, write: &op.Request.Write, stored: stored}
	state := operationEvaluated
	if v.checkCalls() && v.checkReads() && v.checkConditions() && v.checkSpace() {
		if entry := v.buildEntry(); entry.changes > 0 {
			if v.changesKeys {
				op.Response.Revision = entry.revision
			}
			v.dependency = e.propose(p, entry)
			state = operationProposed
			op.ProposedIndex = v.dependency
			op.ProposedAt = e.now
			if op.Mixed {
				p.primary.mixed = append(p.primary.mixed, v.dependency)
			}
		}
	}
	if op.Response.Status.ConcernsCall() && v.write.IsCheck() {
		v.listRefusals()
	}
	e.releaseKeyLockOf(op)
	e.await(op, state, v.dependency)
}

// evaluation is the state of evaluateWrite. Each check either succeeds or sets the response.
type evaluation struct {
	engine    *Engine
	partition *partition
	op        *Operation
	write     *protocol.Write
	stored    []record
	// dependency is the last entry that has influenced the response. The response waits for it.
	dependency uint64
	// changesKeys is set by buildEntry, unless the entry is empty or only remembers calls.
	changesKeys bool
}

func (v *evaluation) refuse(status protocol.Status, message string) bool {
	v.op.Response.Status = status
	v.op.Response.Message = message
	return false
}

// current returns the newest record of op.keys[i].
func (v *evaluation) current(i int) record {
	var stored record
	if v.stored != nil {
		stored = v.stored[i]
	}
	current := v.partition.primary.overlay.current(v.op.keys[i], stored)
	v.dependency = max(v.dependency, current.index)
	return current.record
}

// checkCalls checks all attempts first. Any other refusal then implies that no earlier attempt of
// this write has taken effect, or ever will.
func (v *evaluation) checkCalls() bool {
	for i := range v.write.Calls {
		v.op.Response.Call = i
		if !v.checkAttempt(&v.write.Calls[i]) {
			return false
		}
	}
	for i := range v.write.Calls {
		v.op.Response.Call = i
		if !v.checkIdempotencyKey(i) || !v.checkFence(v.write.Calls[i].Fence) {
			return false
		}
	}
	v.op.Response.Call = 0
	return true
}

// listRefusals adds the refusal of each call to the response of checkCalls.
func (v *evaluation) listRefusals() {
	combined := v.op.Response
	single := &v.op.Response
	size := 0
	for i := 0; i < len(v.write.Calls) && !combined.More; i++ {
		call := &v.write.Calls[i]
		*single = protocol.Response{}
		if v.checkAttempt(call) && v.checkIdempotencyKey(i) && v.checkFence(call.Fence) {
			continue
		}
		combined.Refusals = append(combined.Refusals, protocol.Refusal{
			Call: i, Status: single.Status, Message: single.Message, Result: single.Result, Revision: single.Revision,
		})
		size += len(single.Result)
		combined.More = size >= maxPageBytes
	}
	combined.Result = nil
	v.op.Response = combined
}

// retry is the primary's record of a call that it has seen more than one attempt of.
type retry struct {
	attempt int
	// since is the index of Call.Since.
	since uint64
}

// pruneRetries forgets the calls whose attempts are all refused because their Since is too old.
func (pr *primary) pruneRetries(last uint64) {
	maps.DeleteFunc(pr.retries, func(_ protocol.CallID, r retry) bool { return last-r.since > maxSearchEntries })
}

// forgetRetries makes room for new retries. The primary then refuses all attempts of the calls that have
// started so far. It appends an entry, which gives later calls a higher Since.
func (e *Engine) forgetRetries(p *partition) {
	p.primary.retries = nil
	p.primary.retriesFrom = e.propose(p, e.newEntry(p, nil))
}

// checkAttempt ensures that at most one attempt of a call takes effect.
func (v *evaluation) checkAttempt(call *protocol.Call) bool {
	p := v.partition
	primary := p.primary
	if call.Epoch != primary.epoch {
		return v.refuse(protocol.StatusStaleCall, "the epoch has changed")
	}
	if v.op.ReadOnly {
		return true // The room in primary.retries is for calls that can take effect.
	}
	if call.Attempt < primary.retries[call.ID].attempt {
		return v.refuse(protocol.StatusForgotten, "a later attempt of the call has arrived first")
	}
	// The entry of an attempt always has a higher index than Since, even if a loss of data has replaced the log.
	last, since := p.lastIndex(), call.Since.Index
	searchable := max(p.receiptsAfter(), primary.retriesFrom) <= since && since <= last
	if call.Attempt == 0 {
		tooOld := since < primary.retriesFrom || since > last || last-since > maxFirstAttemptLag
		if tooOld || (!searchable && v.write.Size() <= maxResendBytes) {
			return v.refuse(protocol.StatusStaleCall, "the position of the call is too old")
		}
		return true
	}

	earlier, found := p.findReceipt(call.ID, since)
	if found && !earlier.resultDropped {
		v.dependency = max(v.dependency, earlier.index)
		v.op.Response.Retried = true
		v.op.Response.Result = earlier.result
		v.op.Response.Revision = earlier.revision
		return v.refuse(protocol.StatusDuplicate, "")
	}
	if found || !searchable {
		return v.refuse(protocol.StatusForgotten, "the log no longer has the outcome of the write")
	}
	if len(primary.retries) >= maxRetries {
		v.engine.forgetRetries(p)
		return v.refuse(protocol.StatusForgotten, "the primary tracks too many retried writes")
	}
	if primary.retries == nil {
		primary.retries = make(map[protocol.CallID]retry)
	}
	primary.retries[call.ID] = retry{attempt: call.Attempt, since: call.Since.Index}
	return true
}

// The record for an idempotency key has the call's fingerprint, a byte with these flags, and the result.
const (
	// rememberedResult means that the result was small enough to keep.
	rememberedResult = 1 << iota
	// rememberedNoChange means that the call has changed no key, so its repetitions report revision 0.
	rememberedNoChange
)

// encodeRememberedCall returns the value of the record for a call's idempotency key.
func encodeRememberedCall(call *protocol.Call, changesKeys bool) []byte {
	var flags byte
	var result []byte
	if len(call.Result) <= protocol.MaxRememberedResultBytes {
		flags |= rememberedResult
		result = call.Result
	}
	if !changesKeys {
		flags |= rememberedNoChange
	}
	b := append(wire.AppendUint(nil, call.Fingerprint), flags)
	return append(b, result...)
}

func (v *evaluation) checkIdempotencyKey(i int) bool {
	call := &v.write.Calls[i]
	if call.IdempotencyKey == "" {
		return true
	}
	remembered := v.current(len(v.write.Mutations) + i)
	if !remembered.exists() {
		return true
	}
	if v.write.Scope.IsTagScope() {
		v.op.PrimaryOnly = false // The first call may have written tables that wait for the commit.
	}
	d := wire.NewDecoder(remembered.value)
	fingerprint, flags := d.Uint(), d.Byte()
	if fingerprint != call.Fingerprint {
		return v.refuse(protocol.StatusKeyReused, "a different request has used the idempotency key")
	}
	if flags&rememberedNoChange == 0 {
		v.op.Response.Revision = remembered.revision
	}
	if flags&rememberedResult == 0 {
		return v.refuse(protocol.StatusDuplicateWithoutResult, "")
	}
	v.op.Response.Result = d.Rest()
	return v.refuse(protocol.StatusDuplicate, "")
}

func (v *evaluation) checkFence(fence protocol.Fence) bool {
	partitions := v.engine.topology.Partitions
	if fence.Epoch == 0 || (fence.Partition < len(partitions) && partitions[fence.Partition].Epoch <= fence.Epoch) {
		return true
	}
	return v.refuse(protocol.StatusFenced,
		fmt.Sprintf("epoch %d of partition %d has ended", fence.Epoch, fence.Partition))
}

// checkReads ensures that no entry has changed a key since the write's function read it. As in
// FoundationDB, the check uses the recent log and not the revisions, so it also covers absent keys and ranges.
func (v *evaluation) checkReads() bool {
	reads := v.write.Reads
	if len(reads) == 0 {
		return true
	}
	p := v.partition
	last := p.lastIndex()
	oldest, newest := last, uint64(0)
	for i := range reads {
		oldest = min(oldest, reads[i].Index)
		newest = max(newest, reads[i].Index)
	}
	if v.write.ReadEpoch != p.primary.epoch || newest > last {
		return v.refuse(protocol.StatusConflict, "the primary has changed since the read")
	}
	if oldest < p.log().Base().Index || last-oldest > maxSearchEntries {
		return v.refuse(protocol.StatusConflict, "the read is too old to validate: make the function faster")
	}
	v.dependency = max(v.dependency, newest)
	if oldest == last {
		return true
	}

	set := newReadSet(reads)
	for _, entry := range slices.Backward(p.log().Entries(oldest, last, math.MaxInt)) {
		r := readEntry(entry.Data)
		for c, ok := r.nextChange(); ok; c, ok = r.nextChange() {
			if set.conflicts(qualifiedNameOf(c.key), entry.Index) {
				// The response waits for the entry, so that the next attempt reads it.
				v.dependency = max(v.dependency, entry.Index)
				return v.refuse(protocol.StatusConflict, "a key has changed since it was read")
			}
		}
	}
	return true
}

// readSet indexes the reads of a write by qualifiedName.
type readSet struct {
	keys   map[string]uint64
	ranges []readRange
}

type readRange struct {
	prefix, start, end []byte
	index              uint64
}

func newReadSet(reads []protocol.Read) readSet {
	set := readSet{keys: make(map[string]uint64, len(reads))}
	for _, read := range reads {
		name := qualifiedName(read.Key.Table, read.Key.Name)
		if !read.IsRange {
			if index, ok := set.keys[name]; !ok || read.Index < index {
				set.keys[name] = read.Index
			}
			continue
		}
		start := qualifiedName(read.Key.Table, read.Start)
		r := readRange{prefix: []byte(name), start: []byte(start), index: read.Index}
		if read.End != "" {
			r.end = []byte(qualifiedName(read.Key.Table, read.End))
		}
		set.ranges = append(set.ranges, r)
	}
	return set
}

// conflicts reports whether a change of name by the entry with the given index invalidates a read.
func (s *readSet) conflicts(name []byte, index uint64) bool {
	if readIndex, ok := s.keys[string(name)]; ok && readIndex < index {
		return true
	}
	return slices.ContainsFunc(s.ranges, func(r readRange) bool {
		inBounds := bytes.Compare(r.start, name) <= 0 && (r.end == nil || bytes.Compare(name, r.end) <= 0)
		return r.index < index && inBounds && bytes.HasPrefix(name, r.prefix)
	})
}

func (v *evaluation) checkConditions() bool {
	for i := range v.write.Mutations {
		m := &v.write.Mutations[i]
		if m.Condition == protocol.Always {
			continue
		}
		current := v.current(i)
		if m.Condition == protocol.IfAbsent && current.exists() {
			return v.refuse(protocol.StatusConditionFailed, "the key exists")
		}
		if m.Condition == protocol.IfRevision && current.revision != m.Revision {
			return v.refuse(protocol.StatusConditionFailed,
				fmt.Sprintf("the key has revision %d, not %d", current.revision, m.Revision))
		}
	}
	return true
}

func (v *evaluation) checkSpace() bool {
	node := v.engine.fullNode(v.partition)
	primary := v.partition.primary
	if node == "" {
		primary.pause = nil
		return true
	}
	if !v.addsData() {
		return true
	}
	for i, stored := range v.stored[:min(len(v.stored), len(v.write.Mutations))] {
		if ttl := primary.overlay.current(v.op.keys[i], stored).ttl; ttl > 0 {
			primary.recordRefusedRenewal(v.op.keys[i], max(ttl, v.write.Mutations[i].TTL))
		}
	}
	return v.refuse(protocol.StatusFull, "node "+node+" has no space for more data: delete keys or add space")
}

// addsData reports whether the write stores a value, or remembers a call without deleting a key.
func (v *evaluation) addsData() bool {
	deletes := false
	for i := range v.write.Mutations {
		if !v.write.Mutations[i].Delete {
			return true
		}
		deletes = deletes || v.current(i).exists()
	}
	isRemembered := func(call protocol.Call) bool { return call.IdempotencyKey != "" && !call.Failed }
	return !deletes && slices.ContainsFunc(v.write.Calls, isRemembered)
}

// buildEntry returns the effects of the write. The entry has no changes if there is nothing to do.
func (v *evaluation) buildEntry() *entryBuilder {
	w := v.write
	entry := v.engine.newEntry(v.partition, w.Calls)
	superseded := w.Superseded()
	if superseded > 0 {
		entry.addSuperseded(v.op.keys[superseded], w.Mutations[:superseded])
	}
	for i := superseded; i < len(w.Mutations); i++ {
		m := &w.Mutations[i]
		old := v.current(i)
		switch {
		case !m.Delete && m.Remaining > 0:
			entry.put(v.op.keys[i], old, m.Value, m.TTL, m.Remaining)
		case !m.Delete:
			entry.put(v.op.keys[i], old, m.Value, m.TTL, m.TTL)
		case old.exists() || superseded > 0:
			entry.remove(changeDelete, v.op.keys[i], old)
		}
	}
	v.changesKeys = entry.changes > 0
	for i := range w.Calls {
		if call := &w.Calls[i]; call.IdempotencyKey != "" && !call.Failed {
			const window = protocol.IdempotencyWindow
			value := encodeRememberedCall(call, v.changesKeys)
			entry.put(v.op.keys[len(w.Mutations)+i], record{}, value, window, window)
		}
	}
	return entry
}
