package combiner

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// This file runs the functions of a round, and builds its write from their results.

const (
	// maxRoundTime is how long a round keeps adding modifications. It is well below the engine's lock timeout.
	maxRoundTime = 20 * time.Millisecond
	// maxRoundBytes limits the values and results in one write. With one more of each, it fits in
	// protocol.MaxWriteBytes.
	maxRoundBytes = 512 << 10
	// maxSlotWait is how long a round waits for a slot before it sheds its participants. Their callers retry.
	maxSlotWait = 5 * time.Second
)

// draft is the write of a round while its functions run.
type draft struct {
	// state is what the next function starts with.
	state State
	// shared is the variable of State.Shared.
	shared any
	write  protocol.Write
	// size is write.Size().
	size int
	// applied has the participant of each call in write. pending are the participants whose functions may still run.
	applied, pending []*Modification
}

func newDraft(key protocol.Key, participants []*Modification, read *protocol.Response) *draft {
	record := read.Records[0]
	d := &draft{pending: participants}
	d.state = State{
		Exists: record.Exists, Value: record.Value, Revision: record.Revision, TTL: record.TTLSetting(),
		Seq: read.Revision + 1, Clock: read.Clock, Shared: &d.shared,
	}
	d.write = protocol.Write{
		Scope: key, LockID: read.LockID, ReadEpoch: read.Epoch,
		Reads: []protocol.Read{{Key: key, Index: read.ReadIndex}},
	}
	if !participants[0].NeedsRevision {
		expected := min(len(participants), 1+maxRoundBytes/(1+len(record.Value)))
		d.write.Calls = make([]protocol.Call, 0, expected)
		d.write.Mutations = make([]protocol.Mutation, 0, expected)
	}
	return d
}

// add adds the call of a participant whose function has produced next and result, or err.
func (d *draft) add(m *Modification, next *State, result []byte, err error) {
	key := d.write.Scope
	call := m.Call
	call.Result = result
	call.Failed = err != nil
	d.write.Calls = append(d.write.Calls, call)
	d.applied = append(d.applied, m)
	d.size += call.Size(key)

	m.applyErr = err
	m.changesKey = err == nil && (d.state.Exists || next.Exists)
	m.addsData = err == nil && (next.Exists || (!m.changesKey && call.IdempotencyKey != ""))
	if m.changesKey {
		mutation := protocol.Mutation{Key: key, Delete: !next.Exists, Value: next.Value, TTL: next.TTL}
		d.write.Mutations = append(d.write.Mutations, mutation)
		d.size += mutation.Size()
		d.state = *next
	}
	d.state.Seq++
	if d.size > maxRoundBytes || (m.NeedsRevision && err == nil) {
		d.pending = nil
	}
}

// applyParticipants runs the pending functions until the draft is complete. A participant stays at the front of
// d.pending while its function runs.
func (c *Combiner) applyParticipants(d *draft) {
	started := time.Now()
	for len(d.pending) > 0 && (len(d.applied) == 0 || time.Since(started) <= maxRoundTime) {
		m := d.pending[0]
		next := d.state
		var result []byte
		err := ErrSkipped
		if c.setStage(m, stageWaiting) {
			result, err = m.Apply(&next)
		}
		d.pending = d.pending[1:]
		changesNothing := err == nil && !d.state.Exists && !next.Exists
		if changesNothing && m.NeedsRevision && len(d.write.Mutations) > 0 {
			// A repetition would report the revision of the other participants' changes, so m starts the next round.
			d.pending = nil
			return
		}
		if err != ErrSkipped && (err != nil || c.setStage(m, stageApplied)) {
			d.add(m, &next, result, err)
		}
	}
}

// applyInSlot is applyParticipants for functions that have no goroutine of their own. One guard for the round
// costs less than one for each function.
func (c *Combiner) applyInSlot(ctx context.Context, d *draft) {
	slots := c.config.Slots(d.write.Scope.Table, policy.IsForClient(ctx))
	if !acquireSlot(ctx, slots) {
		c.finishAll(d.pending, Outcome{Response: protocol.Response{
			Status: protocol.StatusOverloaded, Message: "too many methods of the table are running: make them faster",
		}})
		return
	}
	defer func() { <-slots }()
	for len(d.pending) > 0 {
		err := guard.Run(func() { c.applyParticipants(d) })
		if err == nil {
			return
		}
		m := d.pending[0]
		d.pending = d.pending[1:]
		d.add(m, nil, nil, tableerr.NewMethodError(tableerr.FromFault(err)))
	}
}

// acquireSlot waits for room in a semaphore. It gives up halfway to the deadline, so that the callers get
// a refusal instead of an unknown outcome.
func acquireSlot(ctx context.Context, slots chan<- struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
	}
	limit := maxSlotWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-time.After(limit):
	case <-ctx.Done():
	}
	return false
}
