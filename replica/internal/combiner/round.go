package combiner

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// This file sends the requests of a round, and gives each participant its outcome.

// releaseTimeout limits the attempt to release an unused key lock. It is the engine's lock timeout.
const releaseTimeout = 250 * time.Millisecond

// exchange sends a request for a round.
func (c *Combiner) exchange(
	ctx context.Context, r *round, name string, request *protocol.Request,
) (outcome Outcome) {
	c.setSending(r, true)
	outcome.SendErr = c.config.Send(ctx, name, request, &outcome.Response)
	c.setSending(r, false)
	return outcome
}

func (c *Combiner) setSending(r *round, sending bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.sending = sending
}

func (c *Combiner) runRound(ctx context.Context, key protocol.Key, r *round) {
	newest := slices.MaxFunc(r.participants, func(a, b *Modification) int {
		return cmp.Compare(a.Routing.TopologyVersion, b.Routing.TopologyVersion)
	})
	if !c.screen(ctx, key, r, newest.Routing) {
		return
	}
	lockID := NewLockID()
	if !c.readAndWrite(ctx, key, r, newest.Routing, lockID) {
		c.releaseKeyLock(key, newest.Routing, lockID)
	}
}

// mayBeRefused reports whether the primary may refuse a write because of the call alone. A call has an epoch
// if another router has sent it. The other calls get theirs from Config.Send, so they cannot be stale.
func mayBeRefused(call *protocol.Call) bool {
	return call.Epoch != 0 || call.IdempotencyKey != "" || call.Fence.Epoch != 0
}

// screen asks the primary which participants it would refuse, and finishes those. It reports whether the round
// should continue. Correctness does not depend on it, because the primary checks the write too.
func (c *Combiner) screen(ctx context.Context, key protocol.Key, r *round, route Routing) bool {
	if len(r.participants) == 1 {
		return true
	}
	request := route.request()
	request.Op = protocol.OpWrite
	request.Write.Scope = key
	var checked []*Modification
	for _, m := range r.participants {
		if !m.screened && mayBeRefused(&m.Call) {
			checked = append(checked, m)
		}
	}
	if len(checked) == 0 {
		return true
	}
	request.Write.Calls = make([]protocol.Call, len(checked))
	for i, m := range checked {
		request.Write.Calls[i] = m.Call
		request.Write.Calls[i].Failed = true
		request.Write.Calls[i].Result = nil
		if m.Call.Epoch == 0 {
			request.Write.Calls[i].ID = randomCallID() // An earlier round may have retried the call's own ID.
		}
	}
	check := c.exchange(ctx, r, key.Name, &request)
	response := &check.Response
	if check.SendErr != nil || (response.Status != protocol.StatusOK && !response.Status.ConcernsCall()) {
		c.finishAll(checked, check)
		return false
	}
	for _, refusal := range response.Refusals {
		if refusal.Call >= len(checked) {
			continue
		}
		c.Finish(checked[refusal.Call], Outcome{Response: protocol.Response{
			Status: refusal.Status, Message: refusal.Message, Result: refusal.Result, Revision: refusal.Revision,
			TopologyVersion: response.TopologyVersion, Epoch: response.Epoch, Position: response.Position,
		}})
	}
	for _, m := range checked {
		m.screened = !response.More
	}
	return !response.More && ctx.Err() == nil
}

// readAndWrite performs the read, the functions and the write. It reports false if the round may still hold its lock.
func (c *Combiner) readAndWrite(
	ctx context.Context, key protocol.Key, r *round, route Routing, lockID uint64,
) (lockReleased bool) {
	request := route.request()
	request.Op = protocol.OpGetForUpdate
	request.Keys = []protocol.Key{key}
	request.LockID = lockID
	request.Priority = r.priority(key)
	read := c.exchange(ctx, r, key.Name, &request)
	if read.SendErr == nil && read.Response.Status == protocol.StatusOK {
		_, read.SendErr = read.Response.OnlyRecord()
	}
	if read.SendErr != nil || read.Response.Status != protocol.StatusOK {
		c.finishAll(r.participants, read)
		return read.SendErr == nil
	}

	valueBytes := int64(len(read.Response.Records[0].Value))
	charged, ok := c.reserveValue(r, valueBytes)
	if !ok {
		return false
	}
	defer charged.Release(access.Bytes, valueBytes)

	started := time.Now()
	d := newDraft(key, r.participants, &read.Response)
	if c.config.Slots == nil {
		c.applyParticipants(d)
	} else {
		c.applyInSlot(ctx, d)
	}
	d.shared = nil // No limit counts its memory, and the write may take long.
	elapsed := time.Since(started)
	if len(d.applied) == 0 || ctx.Err() != nil {
		return false
	}
	charged.Charge(access.Bytes, int64(d.size))
	defer charged.Release(access.Bytes, int64(d.size))
	request.Op = protocol.OpWrite
	request.Keys = nil
	request.Write = d.write
	written := c.exchange(ctx, r, key.Name, &request)
	if written.Response.Status.ConcernsCall() {
		for _, m := range r.participants {
			m.screened = false // The primary reports only the first refused call, and there may be others.
		}
	}
	if written.Response.Status == protocol.StatusConflict {
		for _, m := range d.applied {
			m.conflicts++
			m.priority.Duration = protocol.PriorityDuration(m.conflicts, elapsed)
			m.priority.MaxWait = read.Response.Records[0].Remaining / 2 // The write may be a renewal.
		}
	}
	c.distribute(d.applied, d.write.Calls, written)
	keepsPriority := request.Priority.Duration > 0 && written.Response.Status == protocol.StatusStaleCall
	return written.SendErr == nil && !keepsPriority
}

// priority returns the longest priority that a participant needs.
func (r *round) priority(key protocol.Key) (longest protocol.Priority) {
	for _, m := range r.participants {
		if m.priority.Duration > longest.Duration {
			longest = m.priority
		}
	}
	if longest.Duration > 0 {
		longest.Claims = []protocol.Read{{Key: key}}
	}
	return longest
}

// reserveValue counts the value that a round has read toward the limit of the first participant whose client has room,
// and returns that client. It refuses the participants before that one, and reports false if none is left.
func (c *Combiner) reserveValue(r *round, bytes int64) (*access.Client, bool) {
	for _, m := range r.participants {
		err := m.Client.Reserve(access.Bytes, bytes)
		if err == nil {
			return m.Client, true
		}
		refusal := protocol.Response{Status: protocol.StatusTooManyBytes, Message: err.Error()}
		c.Finish(m, Outcome{Response: refusal})
	}
	return nil, false
}

// NewLockID returns a random value for protocol.Request.LockID.
func NewLockID() uint64 {
	return rand.Uint64() //#nosec G404 -- the lock is advisory
}

// randomCallID returns an ID for a call without an effect. Even such a call needs its own ID, because the primary
// refuses a first attempt once it has seen a retry with the same ID.
func randomCallID() (id protocol.CallID) {
	binary.BigEndian.PutUint64(id[:], NewLockID())
	return id
}

// releaseKeyLock releases a lock with an empty write, in the background. Otherwise the next rounds or transactions
// of all processes would wait for its timeout.
func (c *Combiner) releaseKeyLock(key protocol.Key, route Routing, lockID uint64) {
	c.config.Spawn(func() {
		// The metrics would count an exceeded deadline as a failed call of the application.
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		defer time.AfterFunc(releaseTimeout, cancel).Stop()
		call := protocol.Call{ID: randomCallID(), Failed: true}
		request := route.request()
		request.Op = protocol.OpWrite
		request.Write = protocol.Write{Scope: key, LockID: lockID, Calls: []protocol.Call{call}}
		_ = c.config.Send(ctx, key.Name, &request, &protocol.Response{}) // After an error the lock times out.
	})
}

// distribute finishes the participants that the outcome of a write decides. The others run again.
func (c *Combiner) distribute(applied []*Modification, calls []protocol.Call, write Outcome) {
	response := &write.Response
	status := response.Status
	// If Config.Send has retried the write, finding one of its calls in the log means that all of it is there.
	if write.SendErr == nil && response.Retried && calls[0].Attempt > applied[0].Call.Attempt {
		status = protocol.StatusOK
	}
	switch {
	case write.SendErr == nil && status == protocol.StatusConflict:
	case write.SendErr == nil && status.ConcernsCall() && response.Call < len(applied):
		c.Finish(applied[response.Call], write)
	case write.SendErr == nil && status == protocol.StatusOK:
		for i, m := range applied {
			outcome := Outcome{ApplyErr: m.applyErr, Response: *response}
			outcome.Response.Status = protocol.StatusOK
			outcome.Response.Result = calls[i].Result
			if !m.changesKey {
				outcome.Response.Revision = 0
			}
			c.Finish(m, outcome)
		}
	default:
		c.distributeFailure(applied, write)
	}
}

// distributeFailure finishes the participants that a failed write concerns. The others run again. That is safe for
// a participant whose function has failed, because it has no effect even if the write has one. It is also safe for
// a delete after ErrFull, unless an earlier attempt may have succeeded.
func (c *Combiner) distributeFailure(applied []*Modification, write Outcome) {
	err := cmp.Or(write.SendErr, tableerr.FromResponse(&write.Response))
	isFull := errors.Is(err, tableerr.ErrFull) && !errors.Is(err, tableerr.ErrUnknown)
	isConcerned := func(m *Modification) bool { return m.applyErr == nil && (m.addsData || !isFull) }
	concernsAll := !slices.ContainsFunc(applied, isConcerned)
	for _, m := range applied {
		if concernsAll || isConcerned(m) {
			c.Finish(m, write)
		} else {
			m.failedByOthers = true
		}
	}
}
