package sim

import (
	"bytes"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// The checks in this file run when an engine completes an operation. The interval from Submit until then
// is shorter than the one that the client sees, so the checks are stricter than linearizability.

func (s *simulation) checkResponse(p *process, x *exchange) {
	request, response := &x.Request, &x.Response
	h := s.histories[request.Partition]
	if h.entries[response.Position] == nil {
		s.failf("%v shows the position %v, which is not committed", x, response.Position)
	}
	if response.Status == protocol.StatusInvalid && !x.misrouted {
		s.failf("%v is refused as invalid", x)
	}
	if x.misrouted && response.Status == protocol.StatusOK {
		s.failf("%v succeeds in the wrong partition", x)
	}
	serving := p.isServing(request.Partition, response.Epoch)
	if request.Op == protocol.OpWrite {
		s.checkWrite(x)
		if response.Status == protocol.StatusOK && response.Revision != 0 && !serving {
			s.checkLateAcknowledgement(p, x)
		}
		return
	}
	if response.Status != protocol.StatusOK {
		return
	}
	s.checkNoPassedDeadline(x)
	// These reads may wait for the log after they have checked the lease.
	waits := x.PrimaryOnly || (request.Op == protocol.OpGetForUpdate && request.Keys[0].IsTagScope())
	if !serving && request.Op != protocol.OpGetStale && !waits {
		s.failf("%v succeeds without a lease", x)
	}
	switch {
	case request.Op == protocol.OpGetStale:
		s.checkStaleRead(x)
	case request.Op == protocol.OpScan:
		s.checkScan(x)
	case request.Op == protocol.OpChanges:
		s.checkChangeFeed(x)
	case request.Op == protocol.OpWatchKey:
		s.checkKeyWatch(x)
	case request.Op == protocol.OpGetForUpdate || x.PrimaryOnly:
		position := replog.Position{Epoch: response.Epoch, Index: response.ReadIndex}
		if response.Revision < x.earlyRevision || position.Compare(x.revealed) < 0 {
			s.failf("%v misses an acknowledged write", x)
		}
		s.uncommittedReads = append(s.uncommittedReads, x)
	default:
		s.checkRead(p, x)
	}
}

// oldestMatch returns the oldest entry from floor on for which matches is true, or nil.
func (h *history) oldestMatch(floor replog.Position, matches func(*entry) bool) (oldest *entry) {
	for e := h.head; e != nil && e.Compare(floor) >= 0; e = e.parent {
		if matches(e) {
			oldest = e
		}
	}
	return oldest
}

func advance(position *replog.Position, to replog.Position) {
	if to.Compare(*position) > 0 {
		*position = to
	}
}

// linearize requires a state that matches and that is no older than what was revealed before the request.
func (s *simulation) linearize(x *exchange, matches func(*entry) bool) {
	h := s.histories[x.Request.Partition]
	e := h.oldestMatch(x.revealed, matches)
	if e == nil && x.Response.Epoch <= h.lossEpoch && x.lossEpoch != h.lossEpoch {
		return // The state may be on the lost branch.
	}
	if e == nil {
		s.failf("%v matches no state from %v to %v: %+v", x, x.revealed, h.head.Position, x.Response)
	}
	s.reveal(x, e, false)
}

// reveal records that a response has depended on an entry. It also concerns the children of later splits.
func (s *simulation) reveal(x *exchange, e *entry, acknowledged bool) {
	for i := x.Request.Partition; i < len(s.histories); i += x.Request.PartitionCount {
		if h := s.histories[i]; h.entries[e.Position] == e {
			advance(&h.revealed, e.Position)
			if acknowledged {
				advance(&h.acknowledged, e.Position)
			}
		}
	}
}

func recordMatches(r *protocol.Record, v *version, keysOnly bool) bool {
	if v == nil {
		return !r.Exists && len(r.Value) == 0
	}
	valueMatches := bytes.Equal(r.Value, v.value)
	if keysOnly {
		valueMatches = len(r.Value) == 0
	}
	ttlMatches := r.TTL == v.ttl && (r.Remaining > 0) == (v.ttl > 0) && r.Deadline == int64(v.wallDeadline())
	return r.Exists && r.Revision == v.revision && ttlMatches && valueMatches
}

func (s *simulation) recordsMatch(x *exchange, e *entry) bool {
	records := x.Response.Records
	if x.Response.More != (len(records) < len(x.Request.Keys)) || e.Index < x.Response.ReadIndex {
		return false
	}
	for i := range records {
		if !recordMatches(&records[i], e.state[s.keyIndexes[x.Request.Keys[i]]], false) {
			return false
		}
	}
	return e.hasTablesOf(&x.Request, x.view)
}

func (s *simulation) checkRead(p *process, x *exchange) {
	response := &x.Response
	if response.Position.Compare(x.acknowledged) < 0 {
		s.failf("%v has the position %v, before the acknowledged %v", x, response.Position, x.acknowledged)
	}
	s.linearize(x, func(e *entry) bool { return s.recordsMatch(x, e) })

	h := s.histories[x.Request.Partition]
	clock := response.Clock
	if clock < h.entries[response.Position].clock {
		s.failf("%v shows the clock %v, which is behind its position", x, clock)
	}
	assignment := p.view.Partitions[x.Request.Partition]
	for i, r := range response.Records {
		v := h.head.state[s.keyIndexes[x.Request.Keys[i]]]
		if r.TTL == 0 || r.Deadline != 0 || r.Revision != v.revisionOrZero() {
			continue
		}
		if r.Remaining != max(v.deadline-clock, 1) {
			s.failf("%v shows %v remaining at clock %v for %+v", x, r.Remaining, clock, v)
		}
		// A partition that cannot append entries has to show overdue records.
		wasOverdue := x.head.Epoch == response.Epoch && v.deadline <= x.head.clock
		if wasOverdue && assignment.InSync() >= p.view.MinInSyncReplicas(assignment) &&
			p.engine.Status().UnappliedBytes < s.segmentBytes/4 {
			s.failf("%v shows an overdue record: %+v", x, v)
		}
	}
}

func (s *simulation) checkStaleRead(x *exchange) {
	h := s.histories[x.Request.Partition]
	if h.head.Epoch < h.lossEpoch {
		// A stand-in commits its own writes in flight before its mark, so the head is still on the former branch.
		for _, e := range h.entries {
			if e.Index >= h.head.Index && e.Compare(x.Request.After) >= 0 && s.recordsMatch(x, e) {
				return
			}
		}
	}
	if !s.lossy && h.oldestMatch(x.Request.After, func(e *entry) bool { return s.recordsMatch(x, e) }) == nil {
		s.failf("%v matches no committed state from %v on: %+v", x, x.Request.After, x.Response)
	}
}

// checkUncommittedReads compares each read of uncommitted data with the entry that it has claimed to
// reflect, if that entry was committed later.
func (s *simulation) checkUncommittedReads() {
	for _, x := range s.uncommittedReads {
		position := replog.Position{Epoch: x.Response.Epoch, Index: x.Response.ReadIndex}
		e := s.histories[x.Request.Partition].entries[position]
		if e != nil && (!s.recordsMatch(x, e) || x.Response.Revision < e.revision) {
			s.failf("%v differs from the state at %v: %+v", x, position, x.Response)
		}
	}
}

func (s *simulation) checkKeyWatch(x *exchange) {
	key := s.keyIndexes[x.Request.Keys[0]]
	if len(x.Response.Records) == 0 {
		if !x.Request.NoWait {
			advance(&x.revealed, x.Response.Position)
		}
		s.linearize(x, func(e *entry) bool { return e.state[key].revisionOrZero() == x.Request.Revision })
		return
	}
	if x.Response.Records[0].Revision == x.Request.Revision {
		s.failf("%v reports no change", x)
	}
	s.linearize(x, func(e *entry) bool { return s.recordsMatch(x, e) })
}

// checkWaitingOperations verifies that no operation outlives its timeout for long, and that no watch
// sleeps through a change.
func (s *simulation) checkWaitingOperations(p *process) {
	for _, x := range p.inFlight {
		request := &x.Request
		if s.now > x.deadline && request.Op != protocol.OpGetStale {
			x.lateTicks++
		}
		if x.lateTicks > int(time.Second/uptime.TickInterval) || x.canceled {
			s.failf("%v is not complete after its timeout or its cancellation", x)
		}
		if (request.Op != protocol.OpWatchKey && request.Op != protocol.OpChanges) || p.lookups > 0 {
			continue
		}
		e := s.histories[request.Partition].head
		if !s.missesChange(x, e) {
			continue
		}
		for _, status := range p.engine.Status().Partitions {
			idle := status.Primary && status.Applied == e.Position && status.Last == e.Position
			if status.Index == request.Partition && idle {
				s.failf("%v sleeps through a change before %v", x, e.Position)
			}
		}
	}
}

// checkProgress verifies that no request waits without a reason. Clients retry after a timeout, so
// a request that the engine has forgotten would otherwise go unnoticed.
func (s *simulation) checkProgress(p *process) {
	if len(p.inFlight) == 0 {
		return
	}
	status := p.engine.Status()
	for _, x := range p.inFlight {
		limit, idle := s.idleLimit(p, x, &status)
		if !idle {
			x.idleTicks = 0
			continue
		}
		x.idleTicks++
		if time.Duration(x.idleTicks)*uptime.TickInterval > limit {
			s.failf("%v stays on %s for more than %v with nothing to wait for", x, p.id, limit)
		}
	}
}

// idleLimit reports whether a request has nothing to wait for, and how long the engine may take to notice.
func (s *simulation) idleLimit(p *process, x *exchange, status *engine.Status) (limit time.Duration, idle bool) {
	request := &x.Request
	isOpen := slices.ContainsFunc(status.Partitions, func(r replication.PartitionStatus) bool {
		return r.Index == request.Partition && r.Primary
	})
	if !isOpen || status.UnappliedBytes > 0 || p.lookups > 0 {
		return 0, false
	}
	switch {
	case request.Op == protocol.OpWatchKey || request.Op == protocol.OpChanges:
		// A primary without a lease may never see the next change. A revoked one keeps its watches until it steps down.
		assignment := p.view.Partitions[request.Partition]
		return 600 * ms, assignment.Serving() == p.id && !p.isServing(request.Partition, assignment.Epoch)
	case request.Op == protocol.OpGetForUpdate:
		return 0, false // The request may wait for the key lock of another client.
	case slices.ContainsFunc(request.Write.Mutations, func(m protocol.Mutation) bool { return s.claimed.Has(m.Key) }):
		return longestPriority + 2*uptime.TickInterval, true // A series of locks must not prolong the delay.
	}
	return uptime.TickInterval, true
}

// missesChange reports whether a watch has something to report once an entry is applied.
func (s *simulation) missesChange(x *exchange, e *entry) bool {
	if x.Request.Op == protocol.OpWatchKey {
		return e.state[s.keyIndexes[x.Request.Keys[0]]].revisionOrZero() != x.Request.Revision
	}
	return e.Index > x.Request.After.Index &&
		slices.ContainsFunc(e.changes, func(c change) bool { return s.inRange(c.key, &x.Request) })
}

// inRange reports whether a key is in the partition and the range of a request.
func (s *simulation) inRange(key int, request *protocol.Request) bool {
	k, r := s.keys[key], &request.Range
	isAhead := r.Start == "" || (k.Name < r.Start) == r.Reverse
	return k.Table == r.Table && strings.HasPrefix(k.Name, r.Prefix) && isAhead &&
		request.Filter.Matches([]byte(k.Name)) && s.partitionOf(key, request.PartitionCount) == request.Partition
}

func (s *simulation) checkScan(x *exchange) {
	request, response := &x.Request, &x.Response
	e := s.histories[request.Partition].entries[response.Position]
	if e.Compare(x.revealed) < 0 || response.Revision != e.revision || response.ReadIndex > e.Index {
		s.failf("%v is at %v and revision %d, and %v was revealed before", x, e.Position, response.Revision, x.revealed)
	}
	if !e.hasTablesOf(request, x.view) {
		s.failf("%v is on the wrong side of a drop", x)
	}
	if x.PrimaryOnly && x.earlyEpoch == response.Epoch && e.revision < x.earlyRevision {
		s.failf("%v misses a write that the primary has acknowledged", x)
	}
	s.reveal(x, e, false)
	records, more := response.Records, false
	versions := slices.All(e.state)
	if request.Range.Reverse {
		versions = slices.Backward(e.state)
	}
	for key, v := range versions {
		switch {
		case v == nil || !s.inRange(key, request):
		case len(records) == 0:
			more = true
		case records[0].Name != s.keys[key].Name || !recordMatches(&records[0], v, request.Range.KeysOnly):
			s.failf("%v has %+v in the place of %v at %v", x, records[0], s.keys[key], e.Position)
		default:
			records = records[1:]
		}
	}
	limit, count := request.Range.Limit, len(response.Records)
	if len(records) > 0 || more != response.More || (more && count == 0) || (limit > 0 && count > limit) {
		s.failf("%v has the wrong end at %v: %+v", x, e.Position, response)
	}
}

func (s *simulation) checkChangeFeed(x *exchange) {
	request := &x.Request
	records := x.Response.Records
	e := s.histories[request.Partition].entries[x.Response.Position]
	if !x.Response.More && x.Response.Revision != e.revision {
		s.failf("%v has revision %d at %v, want %d", x, x.Response.Revision, e.Position, e.revision)
	}
	for ; e.Index > request.After.Index; e = e.parent {
		for _, c := range slices.Backward(e.changes) {
			if !s.inRange(c.key, request) {
				continue
			}
			if len(records) == 0 {
				s.failf("%v misses the change of %v at %v", x, s.keys[c.key], e.Position)
			}
			r := &records[len(records)-1]
			records = records[:len(records)-1]
			if r.Name != s.keys[c.key].Name || r.Revision != e.revision-c.later ||
				r.Expired != (c.kind == changeExpire) || !recordMatches(r, c.version, request.Range.KeysOnly) {
				s.failf("%v has %+v in the place of the change of %v at %v", x, r, s.keys[c.key], e.Position)
			}
		}
	}
	if e.Position != request.After || len(records) > 0 || !e.hasTablesOf(request, x.view) {
		s.failf("%v does not continue at %v: %+v", x, request.After, x.Response)
	}
}

func (s *simulation) checkWrite(x *exchange) {
	a, response := x.attempt, &x.Response
	switch response.Status {
	case protocol.StatusUnknown:
		return
	case protocol.StatusOK:
		isRemembered := func(call protocol.Call) bool { return call.IdempotencyKey != "" && !call.Failed }
		if response.Revision != 0 || slices.ContainsFunc(a.Calls, isRemembered) {
			s.checkAcknowledgement(x, a)
			return
		}
		s.checkEvaluation(x, func(e *entry) bool {
			changes := func(m protocol.Mutation) bool { return !m.Delete || e.state[s.keyIndexes[m.Key]] != nil }
			return s.conditionsHold(a, e) && s.readsHold(a, e) && !slices.ContainsFunc(a.Mutations, changes)
		})
	case protocol.StatusConditionFailed:
		s.checkEvaluation(x, func(e *entry) bool { return !s.conditionsHold(a, e) })
	case protocol.StatusConflict, protocol.StatusFull:
		s.supersedeEarlier(a)
	case protocol.StatusDuplicate, protocol.StatusDuplicateWithoutResult, protocol.StatusKeyReused:
		s.checkRepetition(x)
		if !response.Retried {
			s.supersedeEarlier(a)
		}
	case protocol.StatusFenced:
		s.supersedeEarlier(a)
		if !isFenced(a.Calls[response.Call].Fence, s.topology) {
			s.failf("%v is fenced, but the epoch has not ended", x)
		}
	}
	if a.entry != nil {
		s.failf("%v has taken effect, but its response says otherwise", x)
	}
	a.refused = true
}

// checkLateAcknowledgement verifies that a primary without a lease acknowledges only what the other
// in-sync replicas have.
func (s *simulation) checkLateAcknowledgement(p *process, x *exchange) {
	if s.volatile || x.attempt.entry != nil {
		return
	}
	for _, r := range p.view.Partitions[x.Request.Partition].Replicas {
		if r.State == topology.ReplicaInSync && x.attempt.disks&(1<<s.machine(r.Node).index) == 0 {
			s.failf("%v is acknowledged without a lease, and before %s has it", x, r.Node)
		}
	}
}

// checkEvaluation checks a write that was evaluated and has changed nothing.
func (s *simulation) checkEvaluation(x *exchange, matches func(*entry) bool) {
	s.supersedeEarlier(x.attempt)
	if !x.PrimaryOnly {
		s.linearize(x, matches)
	}
}

// supersedeEarlier records that the earlier attempts of a call have not taken effect, and never will.
func (s *simulation) supersedeEarlier(a *attempt) {
	for other := a.previous; other != nil; other = other.previous {
		if other.entry != nil && !s.lossy {
			s.failf("%v was evaluated, although %v of the same call has taken effect", a, other)
		}
		other.superseded = true
	}
}

func (s *simulation) checkRepetition(x *exchange) {
	response := &x.Response
	call := x.attempt.Calls[response.Call]
	first := s.remembered[x.attempt.rememberedKey(call)]
	if response.Status == protocol.StatusDuplicate {
		first = s.attemptOf(response.Result)
	} else if x.PrimaryOnly || s.lossy {
		return // The first attempt may not be the one that the oracle remembers.
	}
	isOriginal := func(other protocol.Call) bool {
		sameKey := call.IdempotencyKey != "" && other.IdempotencyKey == call.IdempotencyKey
		if response.Status == protocol.StatusKeyReused {
			return sameKey && other.Fingerprint != call.Fingerprint
		}
		sameResult := bytes.Equal(other.Result, response.Result)
		if response.Status == protocol.StatusDuplicateWithoutResult {
			sameResult = len(other.Result) > protocol.MaxRememberedResultBytes
		}
		isSame := sameKey && other.Fingerprint == call.Fingerprint
		if response.Retried {
			isSame = other.ID == call.ID
		}
		return !other.Failed && sameResult && isSame
	}
	if first == nil || !slices.ContainsFunc(first.Calls, isOriginal) {
		s.failf("%v repeats no earlier call", x)
	}
	if response.Status != protocol.StatusKeyReused {
		s.checkAcknowledgement(x, first)
	}
}

// reportedRevision returns the revision in the responses to the entry's calls.
func (e *entry) reportedRevision() uint64 {
	if len(e.changes) == 0 {
		return 0
	}
	return e.revision
}

// checkAcknowledgement checks a response that says that an attempt has taken effect.
func (s *simulation) checkAcknowledgement(x *exchange, a *attempt) {
	response := &x.Response
	h := s.histories[x.Request.Partition]
	if x.PrimaryOnly {
		a.acknowledgedEarly = true
		a.earlyRevision = response.Revision
		if response.Revision > h.earlyRevision {
			h.earlyRevision, h.earlyEpoch = response.Revision, a.Calls[0].Epoch
		}
		if !s.volatile && a.disks == 0 && a.entry == nil {
			s.failf("%v is acknowledged before any disk has it", x)
		}
		return
	}
	if a.entry == nil || a.entry.reportedRevision() != response.Revision {
		s.failf("%v acknowledges revision %d of %v, which is not committed", x, response.Revision, a)
	}
	s.reveal(x, a.entry, true)
	minimum := minInSync(x.attempt.view, x.Request.Partition)
	for _, t := range slices.Backward(s.topologies) {
		if t.Version <= x.attempt.view.Version {
			break
		}
		minimum = min(minimum, minInSync(t, x.Request.Partition))
	}
	if disks := bits.OnesCount(h.disks[a.entry.Position]); disks < minimum && !s.volatile {
		s.failf("%v is acknowledged on %d disks, and the minimum is %d", x, disks, minimum)
	}
}

// checkLossesAnnounced verifies that a notice has followed each lost write that a primary acknowledged alone.
func (s *simulation) checkLossesAnnounced() {
	for _, a := range s.attempts {
		if !a.acknowledgedEarly || a.entry != nil {
			continue
		}
		announced := slices.ContainsFunc(s.notices, func(n notice) bool {
			return n.Kind == replication.NoticeUncleanFailover && n.epoch > a.Calls[0].Epoch &&
				n.Partition%len(a.view.Partitions) == s.partitionOf(s.keyIndexes[a.Scope], len(a.view.Partitions))
		})
		if !announced {
			s.failf("%v was acknowledged in epoch %d and lost without a notice", a, a.Calls[0].Epoch)
		}
	}
}
