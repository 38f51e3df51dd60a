package tablestate

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// requireWritable fails a write that the partition cannot accept now.
func (e *Evaluator) requireWritable(op *Operation) bool {
	if !e.requireServing(op) {
		return false
	}
	p := op.partition
	w := &op.Request.Write
	if !e.hasRevisions(p.primary) {
		e.fail(op, protocol.StatusOverloaded, "the partition waits for the Raft leader to reserve more revisions")
		return false
	}
	if writesToSealed(w, e.sealed.in(e.node.Topology())) {
		e.fail(op, protocol.StatusOverloaded, protocol.SealedMessage)
		return false
	}
	// A repetition confirms an earlier write, which must be on enough disks too.
	mayRepeat := slices.ContainsFunc(w.Calls, func(c protocol.Call) bool {
		return c.Attempt > 0 || c.IdempotencyKey != ""
	})
	if (len(w.Mutations) > 0 || w.ChangesLog() || mayRepeat) && !p.primary.CanCommit() {
		e.fail(op, protocol.StatusTooFewReplicas, p.describeTooFewReplicas())
		return false
	}
	return true
}

func (p *partition) describeTooFewReplicas() string {
	return fmt.Sprintf(
		"partition %d has %d in-sync replicas and MinInSyncReplicas is %d: restore a node or lower the setting",
		p.Index(), p.primary.InSync(), p.primary.MinInSync())
}

// evaluateWrite decides the outcome of a write. stored holds the records of op.keys, or is nil if the
// write needs none.
func (e *Evaluator) evaluateWrite(op *Operation, stored []format.Record) {
	e.releaseAdmission(op)
	if !e.requireWritable(op) {
		return
	}
	p := op.partition
	if stored != nil && !e.requireExpiry(op, stored) {
		return
	}
	v := evaluation{evaluator: e, partition: p, op: op, write: &op.Request.Write, stored: stored}
	state := operationEvaluated
	if v.checkCalls() && v.checkReads() && v.checkConditions() && v.checkSpace() {
		if e.delayWrite(&v) {
			return
		}
		if entry := v.buildEntry(); entry.Changes > 0 {
			if v.changesKeys {
				op.Response.Revision = entry.Revision
			}
			v.dependency = p.propose(entry)
			state = operationProposed
			op.ProposedIndex = v.dependency
			op.ProposedAt = e.clock.Monotonic()
			if op.Mixed {
				p.primary.mixed = append(p.primary.mixed, v.dependency)
			}
		}
	}
	if op.Response.Status.ConcernsCall() && v.write.IsCheck() {
		v.listRefusals()
	}
	p.primary.locks.Release(&op.caller, op.Response.Status)
	e.await(op, state, v.dependency)
}

// evaluation is the state of evaluateWrite. Each check either succeeds or sets the response.
type evaluation struct {
	evaluator *Evaluator
	partition *partition
	op        *Operation
	write     *protocol.Write
	stored    []format.Record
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
func (v *evaluation) current(i int) format.Record {
	var stored format.Record
	if v.stored != nil {
		stored = v.stored[i]
	}
	current := v.partition.primary.overlay.current(v.op.keys[i], stored)
	v.dependency = max(v.dependency, current.index)
	return current.Record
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
	if !remembered.Exists() {
		return true
	}
	if v.write.Scope.IsTagScope() {
		v.op.PrimaryOnly = false // The first call may have written tables that wait for the commit.
	}
	d := wire.NewDecoder(remembered.Value)
	fingerprint, flags := d.Uint(), d.Byte()
	if fingerprint != call.Fingerprint {
		return v.refuse(protocol.StatusKeyReused, "a different request has used the idempotency key")
	}
	if flags&rememberedNoChange == 0 {
		v.op.Response.Revision = remembered.Revision
	}
	if flags&rememberedResult == 0 {
		return v.refuse(protocol.StatusDuplicateWithoutResult, "")
	}
	v.op.Response.Result = d.Rest()
	return v.refuse(protocol.StatusDuplicate, "")
}

func (v *evaluation) checkFence(fence protocol.Fence) bool {
	partitions := v.evaluator.node.Topology().Partitions
	if fence.Epoch == 0 || (fence.Partition < len(partitions) && partitions[fence.Partition].Epoch <= fence.Epoch) {
		return true
	}
	return v.refuse(protocol.StatusFenced,
		fmt.Sprintf("epoch %d of partition %d has ended", fence.Epoch, fence.Partition))
}

// checkReads ensures that no entry has changed a key since the write's function read it.
//
// The function of an update or a transaction runs outside the engine, while other writes continue. The engine uses
// optimistic concurrency control, and keeps no record of the reads:
//
//  1. The function reads "alice". Response.ReadIndex says that the result includes all entries up to, say, 900.
//  2. Its write lists the keys and ranges that it has read, each with its index. The log ends at 904 by then.
//  3. checkReads searches 901 to 904, even if they are uncommitted. If one changes "alice", the function runs again.
//
// Invariant: if the check succeeds, all reads would have the same results at the end of the log, where the write's
// entry goes. The log order is thus a serial order of the transactions. The check may report a needless conflict: a
// lookup can see entries after its index, and a read from before the retained log needs a lock with priority.
//
// A failover makes all earlier reads conflict. A read may have seen an uncommitted entry, and the new primary may
// have a different entry at that index.
func (v *evaluation) checkReads() bool {
	reads := v.write.Reads
	if len(reads) == 0 {
		return true
	}
	p := v.partition
	last := p.LastIndex()
	oldest, newest := last, uint64(0)
	for i := range reads {
		if !p.primary.locks.ProvesUnchanged(v.write, &reads[i]) {
			oldest = min(oldest, reads[i].Index)
		}
		newest = max(newest, reads[i].Index)
	}
	if v.write.ReadEpoch != p.primary.Epoch() || newest > last {
		return v.refuse(protocol.StatusConflict, "the primary has changed since the read")
	}
	for i := range reads {
		if table := reads[i].Key.Table; reads[i].Index < p.history.ClearedAt(table).Index {
			return v.refuse(protocol.StatusTableDropped, describeDrop(table))
		}
		if reads[i].Index < v.evaluator.drops.publishedAt(p, reads[i].Key.Table).Index {
			return v.refuse(protocol.StatusConflict, "a restore has replaced the table since the read")
		}
	}
	if oldest < p.Log().Base().Index || last-oldest > maxSearchEntries {
		return v.refuse(protocol.StatusConflict, "the read is too old to validate: make the function faster")
	}
	v.dependency = max(v.dependency, newest)
	if oldest == last {
		return true
	}

	set := newReadSet(reads)
	for _, entry := range slices.Backward(p.Log().Entries(oldest, last, math.MaxInt)) {
		r := format.ReadEntry(entry.Data)
		for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
			if set.conflicts(format.QualifiedNameOf(c.Key), entry.Index) {
				// The response waits for the entry, so that the next attempt reads it.
				v.dependency = max(v.dependency, entry.Index)
				return v.refuse(protocol.StatusConflict, "a key has changed since it was read")
			}
		}
	}
	return true
}

// readSet indexes the reads of a write by QualifiedName.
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
		name := format.QualifiedName(read.Key.Table, read.Key.Name)
		if !read.IsRange {
			if index, ok := set.keys[name]; !ok || read.Index < index {
				set.keys[name] = read.Index
			}
			continue
		}
		start := format.QualifiedName(read.Key.Table, read.Start)
		r := readRange{prefix: []byte(name), start: []byte(start), index: read.Index}
		if read.End != "" {
			r.end = []byte(format.QualifiedName(read.Key.Table, read.End))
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
		inBounds := bytes.Compare(r.start, name) <= 0 && (r.end == nil || bytes.Compare(name, r.end) < 0)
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
		if m.Condition == protocol.IfAbsent && current.Exists() {
			return v.refuse(protocol.StatusConditionFailed, "the key exists")
		}
		if m.Condition == protocol.IfExists && !current.Exists() {
			return v.refuse(protocol.StatusConditionFailed, "the key does not exist")
		}
		if m.Condition == protocol.IfRevision && current.Revision != m.Revision {
			return v.refuse(protocol.StatusConditionFailed,
				fmt.Sprintf("the key has revision %d, not %d", current.Revision, m.Revision))
		}
	}
	return true
}

func (v *evaluation) checkSpace() bool {
	node := v.partition.primary.FullNode()
	primary := v.partition.primary
	if node == "" {
		primary.pause = nil
		return true
	}
	if !v.addsData() {
		return true
	}
	for i, stored := range v.stored[:min(len(v.stored), len(v.write.Mutations))] {
		current := primary.overlay.current(v.op.keys[i], stored)
		if current.TTL > 0 && current.Deadline.Clock() == format.PartitionClock {
			primary.recordRefusedRenewal(v.op.keys[i], max(current.TTL, v.write.Mutations[i].TTL))
		}
	}
	advice := "delete keys or add space"
	if v.write.Log.Kind == protocol.LogCommand {
		advice = "propose a command that deletes data with statemachine.WithFreesSpace, or add space or nodes"
	}
	return v.refuse(protocol.StatusFull, "node "+node+" has no space for more data: "+advice)
}

// addsData reports whether the write stores a value, or remembers a call without deleting a key.
func (v *evaluation) addsData() bool {
	if v.write.ChangesLog() {
		change := &v.write.Log
		isRestore := change.Kind == protocol.LogBase || change.Kind == protocol.LogReplay
		return isRestore || (change.Kind == protocol.LogCommand && !change.FreesSpace)
	}
	deletes := false
	for i := range v.write.Mutations {
		if !v.write.Mutations[i].Delete {
			return true
		}
		deletes = deletes || v.current(i).Exists()
	}
	isRemembered := func(call protocol.Call) bool { return call.IdempotencyKey != "" && !call.Failed }
	return !deletes && slices.ContainsFunc(v.write.Calls, isRemembered)
}

// buildEntry returns the effects of the write. The entry has no changes if there is nothing to do.
func (v *evaluation) buildEntry() *format.Builder {
	w := v.write
	entry := v.partition.newEntry(w.Calls)
	superseded := w.Superseded()
	if superseded > 0 {
		entry.AddSuperseded(v.op.keys[superseded], w.Mutations[:superseded])
	}
	for i := superseded; i < len(w.Mutations); i++ {
		m := &w.Mutations[i]
		old := v.current(i)
		switch {
		case !m.Delete:
			entry.Put(v.op.keys[i], old, m)
		case old.Exists() || superseded > 0:
			entry.Remove(format.ChangeDelete, v.op.keys[i], old)
		}
	}
	if w.ChangesLog() {
		v.partition.commandLog(w.Scope.Table).AddChange(entry, w.Scope.Name, &w.Log)
	}
	v.changesKeys = entry.Changes > 0
	for i := range w.Calls {
		if call := &w.Calls[i]; call.IdempotencyKey != "" && !call.Failed {
			value := encodeRememberedCall(call, v.changesKeys)
			remembered := protocol.Mutation{Value: value, TTL: protocol.IdempotencyWindow}
			entry.Put(v.op.keys[len(w.Mutations)+i], format.Record{}, &remembered)
		}
	}
	return entry
}
