package lease

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Incarnation identifies one run of a node's process.
type Incarnation = topology.Incarnation

// Node is an active node in the leader's applied topology.
type Node struct {
	Incarnation
	// Registration is the Raft index at which the node last became active.
	Registration uint64
	// Addr is the host:port of the node's cluster port.
	Addr string
}

// grant is the leader's positive response to a lease request.
type grant struct {
	To           Incarnation
	Request      uint64
	Registration uint64
	// Duration is how long the lease lasts, counted from when the holder sent the request.
	Duration time.Duration
}

// voterState is the leader's view of the voter set and of its own voter.
type voterState struct {
	// Voters are the UUIDs of the voters in the newest configuration.
	Voters []string
	// Since is when this node first observed the current voter set. It is never before the node
	// started.
	Since time.Duration
	// Self is the leader's UUID.
	Self string
	// OwnTerm is the leader's Raft term. It must be read after the latest round started.
	OwnTerm uint64
	// PriorRemaining is how long leases of earlier terms may still last, according to the leader's record.
	PriorRemaining time.Duration
}

// expiryBound returns the time after which a lease of duration d has certainly expired. It adds 1 % for
// clock drift. It also adds d/4, at most 100 ms, for the delay between a lease check and the action
// that depends on it.
func expiryBound(d time.Duration) time.Duration { return d + d/100 + min(d/4, 100*time.Millisecond) }

// granter decides which leases to grant and when they have ended, for one leader term. It does no I/O
// and reads no clock. All times are on the leader's clock.
type granter struct {
	term          uint64
	duration      time.Duration // duration of the leases granted now; see SetDuration
	announced     time.Duration // duration that pings announce
	announcedFrom uint64        // first round that carries the announced duration

	roundStarts [keptRounds]time.Duration // start times of recent rounds, indexed by round modulo keptRounds
	quorumRTT   time.Duration             // how long the last confirmed round took to reach a quorum
	maxLatency  time.Duration             // see TakeMaxLatency
	lateness    time.Duration             // see RecordLateness
	lateRound   uint64                    // the round that was this late
	loss        lossDetector

	round       uint64            // the latest round started
	ackedRounds map[string]uint64 // by voter UUID: the latest round acknowledged in this term
	confirmed   uint64            // the latest round that a quorum has acknowledged
	deposed     bool              // a higher term was seen
	holders     map[Incarnation]*holderState
	waiting     []Incarnation // nodes that have requested a lease and await a grant

	silentLeader string // UUID of the node that gets no grace period, or ""

	initialized bool                     // SetNodes has been called
	reports     map[string]time.Duration // by voter UUID: when leases of earlier terms expire; nil once applied
}

// keptRounds is the number of recent rounds whose start time the granter remembers. Several rounds are
// in flight when responses are slow.
const keptRounds = 16

// holderState is the leader's state for one node's lease.
type holderState struct {
	registration uint64
	lastRequest  request                   // the most recent request
	ackedRound   uint64                    // the latest round that the node acknowledged
	grantedRound uint64                    // the latest round for which it was granted a lease
	waiting      bool                      // the node is in granter.waiting
	expiry       time.Duration             // earliest time at which this term's lease may be reported as ended
	priorExpiry  time.Duration             // when any lease from an earlier term has certainly expired
	inGrace      bool                      // the node was active at the election, and has not responded since
	addedAt      time.Duration             // when the leader began to wait for the node
	graceStart   time.Duration             // when the node's grace period last started
	startupEnd   time.Duration             // until when the process counts as starting, or 0; see HandleRequest
	responded    bool                      // a pong or a request has arrived since addedAt
	connected    bool                      // a stream to the node has been opened
	connectedAt  time.Duration             // when a stream to the node was last opened
	ended        bool                      // the lease was reported as ended, so no more are granted
	rtts         [rttSamples]time.Duration // recent round-trip times, newest first
	latePongs    int                       // consecutive pongs that were late through the node's own fault
	slowSince    time.Duration             // when its own fault began to make all its pongs slow, or 0
	reportedSlow bool                      // the last State.Slow that Config.Changed has announced
}

// rttSamples is the number of consecutive slow responses after which a node counts as distant.
const rttSamples = 4

// request is a node's lease request. The zero value means no request.
type request struct {
	number  uint64
	arrived time.Duration
}

// grantDuration returns how long the holder may count from sending the request, so that the lease
// expires no later than d after roundStart. It relies on the request being sent before it arrived. It
// subtracts 102 % of the delay, which covers a drift of 1 % on each clock.
func (r request) grantDuration(roundStart, d time.Duration) time.Duration {
	return d - max(0, r.arrived-roundStart)/50*51 // 51/50 is 102 %
}

// newGranter returns the granter for a new leader term, with leases of duration d. The caller must call
// SetNodes next, which starts the wait for leases of earlier terms.
func newGranter(term uint64, d time.Duration) *granter {
	return &granter{
		term:        term,
		duration:    d,
		announced:   d,
		holders:     make(map[Incarnation]*holderState),
		reports:     make(map[string]time.Duration),
		ackedRounds: make(map[string]uint64),
	}
}

// SetDuration changes the lease duration to d, which must not exceed MaxDuration. A decrease applies
// immediately. An increase applies once a quorum has confirmed a round that announced it, so that the
// voters' records cover the longer leases. The leader's own waits grow immediately, because a longer
// wait needs no confirmation.
func (g *granter) SetDuration(d time.Duration) {
	if d != g.announced {
		g.announced = d
		g.announcedFrom = g.round + 1
		g.duration = min(g.duration, d)
		g.extendWaits()
	}
}

// restartGrace restarts the grace period of each node that has not responded yet, unless the leader began to wait for
// it before the time since.
//
// Suppose that a busy leader needs 3 s to connect to 100 nodes. The last of them are silent only because their turn has
// not come. Each first response shows that the leader is still working through them, so it restarts the grace period of
// the others. A node that has really failed is reported one grace period after the last of its peers has responded.
// Nodes that register later do not count as its peers, so a series of joins cannot postpone that.
func (g *granter) restartGrace(since, now time.Duration) {
	for _, h := range g.holders {
		if h.addedAt >= since {
			h.graceStart = now
		}
	}
	g.extendWaits()
}

// extendWaits gives each node the time to respond that belongs to the announced duration. That is the expiry bound
// after its last request, or the grace period if it has not responded yet.
//
// Suppose that leases last 400 ms, and that a burst of load delays one pong by 300 ms and another by 600 ms. The first
// lengthens the lease to 900 ms, so the leader is still waiting when the second arrives.
func (g *granter) extendWaits() {
	for id, h := range g.holders {
		switch {
		case h.lastRequest.number != 0:
			h.expiry = max(h.expiry, h.lastRequest.arrived+expiryBound(g.announced))
		case !h.responded && id.UUID != g.silentLeader:
			h.expiry = max(h.expiry, h.graceStart+h.grace(g.announced))
		}
	}
}

// RecordPause adds a pause of the leader to the wait for each node. A node that had 200 ms left to respond when the
// pause began has 200 ms left now. The waits do not start again, because a leader with a CPU limit is paused so often
// that none of them would ever end.
//
// A wait that began after the pause grows too, but not beyond that for the longest lease.
func (g *granter) RecordPause(pause, now time.Duration) {
	for _, h := range g.holders {
		if !h.ended {
			h.expiry = max(h.expiry, min(h.expiry+pause, now+expiryBound(MaxDuration)))
			h.graceStart = min(h.graceStart+pause, now)
		}
	}
	g.extendWaits()
}

// SetNodes sets the active nodes, and drops the state of all others.
//
// The nodes of the first call may hold leases from earlier terms. They also get gracePeriod to respond,
// except for silentLeader, whose silence has caused the election. In later calls, a
// node with a new registration starts with fresh state and gets at least the expiry bound of MaxDuration to
// request a lease.
func (g *granter) SetNodes(nodes []Node, silentLeader string, now time.Duration) {
	active := make(map[Incarnation]*holderState, len(nodes))
	for _, n := range nodes {
		h := g.holders[n.Incarnation]
		if h == nil || h.registration != n.Registration {
			h = &holderState{
				registration: n.Registration, addedAt: now, graceStart: now, expiry: now + expiryBound(MaxDuration),
			}
			if !g.initialized {
				h.inGrace = true
				h.expiry = now
				h.priorExpiry = now + expiryBound(MaxDuration)
			}
		}
		active[n.Incarnation] = h
	}
	for id := range g.holders {
		if active[id] == nil {
			delete(g.ackedRounds, id.UUID) // keeps the map from growing with departed nodes
		}
	}
	g.holders = active
	if !g.initialized {
		g.initialized = true
		g.silentLeader = silentLeader
	}
	g.extendWaits()
	g.waiting = slices.DeleteFunc(g.waiting, func(id Incarnation) bool {
		return active[id] == nil || !active[id].waiting
	})
}

// gracePeriod is how long a new leader waits for a node's first response, even if the node certainly
// holds no lease. See holderState.grace for other leases than the default.
const gracePeriod = MaxDuration * 2 / 3

// grace returns the node's grace period, which shrinks with the lease. It also grows with the lease, except after an
// election: the failover of the previous leader waits until these nodes have responded or failed.
func (h *holderState) grace(lease time.Duration) time.Duration {
	if h.inGrace {
		return fsm.ScaleToLease(gracePeriod, lease)
	}
	return inProportion(gracePeriod, lease)
}

// RecordConnect records that a stream handshake with a node completed, and how long it took. The first
// connection extends the node's deadline by that time plus one retry interval, so that a distant node
// can complete its first round.
func (g *granter) RecordConnect(id Incarnation, took, now time.Duration) {
	h := g.holders[id]
	if h == nil {
		return
	}
	if !h.connected && !h.ended {
		retryInterval := fsm.ScaleToLease(MaxDuration/retriesPerLease, g.announced)
		h.expiry = max(h.expiry, now+min(took, MaxDuration)+retryInterval)
	}
	h.connected = true
	h.connectedAt = now // the leader pings the node now, so its round-trip time counts from here
}

// StartRound starts a round. It returns the round's number and the lease duration to announce. Earlier
// rounds stay in flight.
func (g *granter) StartRound(now time.Duration) (round uint64, announced time.Duration) {
	g.round++
	g.roundStarts[g.round%keptRounds] = now
	return g.round, g.announced
}

// roundStart returns when a round started. For a round that is no longer kept, it returns the start of
// the oldest kept round.
func (g *granter) roundStart(round uint64) time.Duration {
	oldestKept := g.round - min(g.round, keptRounds-1)
	return g.roundStarts[max(round, oldestKept)%keptRounds]
}

// HandlePong records a node's response to a round. term is the node's Raft term, and number identifies
// its lease request. priorRemaining is how long leases of earlier terms may still last, according to
// the node's record.
func (g *granter) HandlePong(from Incarnation, term, round, number uint64, priorRemaining, now time.Duration) {
	g.HandleReport(from.UUID, term, priorRemaining, now)
	// A pong also acknowledges every earlier round, because the node was still in this term after those
	// rounds started.
	if term == g.term && round <= g.round && round > g.ackedRounds[from.UUID] {
		g.ackedRounds[from.UUID] = round
	}
	if h := g.holders[from]; h != nil && !h.ended && number > h.lastRequest.number {
		// The ping was sent when the round started, or when the stream opened if that was later.
		g.maxLatency = max(g.maxLatency, h.estimateLatency(now-max(h.connectedAt, g.roundStart(round))))
		h.ackedRound = max(h.ackedRound, min(round, g.round))
		h.slowSince = cmp.Or(h.slowSince, now)
		if h.rtts[0] <= slowRoundTrip || !g.canCompareLinks() || g.isLeaderSlowerThan(FastRoundTrip) {
			h.slowSince = 0
		}
		h.latePongs++
		if h.rtts[0] <= maxRoundTrip || g.isLeaderSlowerThan(maxRoundTrip) {
			h.latePongs = 0
		}
		if h.latePongs > maxLatePongs {
			number = 0 // The node cannot serve, so its lease runs out as if it had requested none.
		}
	}
	if h := g.holders[from]; h != nil && !h.responded {
		h.responded = true
		g.restartGrace(h.addedAt, now)
	}
	g.endGrace(from, now)
	g.HandleRequest(from, number, now)
}

// canCompareLinks reports whether the leader has several peers. Either end of a single link may be the slow one.
func (g *granter) canCompareLinks() bool { return len(g.holders) > 2 }

// isLeaderSlowerThan reports whether the last round trips to the quorum or to most nodes exceeded limit.
func (g *granter) isLeaderSlowerThan(limit time.Duration) bool {
	slow := 0
	for _, h := range g.holders {
		if h.rtts[0] > limit {
			slow++
		}
	}
	return g.quorumRTT > limit || slow > len(g.holders)/2
}

// endGrace ends the grace period of a node that has responded. A node that cannot serve responds without a request,
// for example a deposed leader whose disk is stuck. It gets one expiry bound to recover, as it would after a request.
//
// A node without a request has no lease of this term, so it is safe to shorten the wait.
func (g *granter) endGrace(id Incarnation, now time.Duration) {
	h := g.holders[id]
	if h == nil || !h.inGrace {
		return
	}
	h.inGrace = false
	if h.lastRequest.number == 0 {
		h.expiry = min(h.expiry, now+expiryBound(g.duration))
	}
}

// HandleReport records that a node is in the given Raft term, and that leases of earlier terms may last
// for priorRemaining according to its record. The report may come from any incarnation of the node. It
// acknowledges no round and requests no lease.
func (g *granter) HandleReport(uuid string, term uint64, priorRemaining, now time.Duration) {
	switch {
	case term > g.term:
		g.deposed = true
	case term == g.term:
		g.recordReport(uuid, priorRemaining, now)
	}
}

// recordReport records when leases of earlier terms expire, according to a voter that is in this term.
// The voter cannot confirm more such leases, because its term never decreases. Every report is
// therefore a valid bound, and the earliest one is kept.
func (g *granter) recordReport(voter string, priorRemaining, now time.Duration) {
	until := now + priorRemaining
	previous, ok := g.reports[voter]
	if g.reports != nil && (!ok || until < previous) {
		g.reports[voter] = until
	}
}

// boundPriorLeases shortens the wait for leases of earlier terms once a quorum of voters has reported.
// For each such lease, at least one of those voters confirmed its round and recorded its duration.
//
// After a change of the voter set, the quorum may not overlap with an earlier leader's. The wait
// therefore never ends before the expiry bound of MaxDuration after that change.
func (g *granter) boundPriorLeases(voters voterState) {
	if g.reports == nil {
		return // already applied
	}
	reported := 0
	latestExpiry := voters.Since + expiryBound(MaxDuration)
	for _, v := range voters.Voters {
		if at, ok := g.reports[v]; ok {
			reported++
			latestExpiry = max(latestExpiry, at)
		}
	}
	if reported <= len(voters.Voters)/2 {
		return
	}
	g.reports = nil
	for _, h := range g.holders {
		h.priorExpiry = min(h.priorExpiry, latestExpiry)
	}
}

// HandleRequest records a lease request. The leader calls it directly for its own request, before it
// starts a round. A request shows that the node is alive, so the node gets another expiry bound in
// which to obtain a grant. The first request replaces the initial deadline from SetNodes.
//
// A process that has just started replays its logs and opens its stores, which can stall it for longer than a short
// lease. Until that initial deadline, it therefore gets at least the expiry bound of the default lease.
func (g *granter) HandleRequest(from Incarnation, number uint64, now time.Duration) {
	if h := g.holders[from]; h != nil && number > h.lastRequest.number {
		if h.lastRequest.number == 0 {
			h.expiry = 0 // discard the initial deadline
			h.responded = true
		}
		if number == 1 { // Each process numbers its requests from 1.
			h.startupEnd = h.addedAt + expiryBound(MaxDuration)
		}
		h.lastRequest = request{number, now}
		h.expiry = max(h.expiry, now+expiryBound(g.announced), min(now+expiryBound(DefaultDuration), h.startupEnd))
		if !h.waiting && !h.ended {
			h.waiting = true
			g.waiting = append(g.waiting, from)
		}
	}
}

// estimateLatency records a round-trip time and returns how long the node may be expected to stay
// silent. After an isolated slow response, from CPU load or packet loss, the estimate is that one round
// trip. If all recent responses were slow, the node is distant, and the estimate is two round trips.
func (h *holderState) estimateLatency(rtt time.Duration) time.Duration {
	if h.rtts == ([rttSamples]time.Duration{}) {
		// The first sample fills the whole history.
		for i := range h.rtts {
			h.rtts[i] = rtt
		}
	}
	copy(h.rtts[1:], h.rtts[:])
	h.rtts[0] = rtt
	return max(rtt, 2*slices.Min(h.rtts[:]))
}

// RecordLateness records by how much the next round is overdue. It counts as a latency once a quorum has confirmed that
// round. A leader that has hung and was deposed must not announce a long lease, because its successors would wait
// for it.
func (g *granter) RecordLateness(lateness time.Duration) {
	if lateness > g.lateness {
		g.lateness = lateness
		g.lateRound = g.round + 1
	}
}

// TakeMaxLatency returns the highest latency estimate since the previous call, or 0 if there was none.
func (g *granter) TakeMaxLatency() time.Duration {
	latency := g.maxLatency
	g.maxLatency = 0
	return latency
}

// Confirm updates the confirmed round. It returns a grant for each waiting node that has acknowledged a
// confirmed round, sorted by UUID. A deposed leader grants nothing. now must not be earlier than the
// time at which voters.PriorRemaining was read.
//
// A lease runs from the start of its round, but the holder counts from its request. See grantDuration.
func (g *granter) Confirm(voters voterState, now time.Duration) []grant {
	g.HandleReport(voters.Self, voters.OwnTerm, voters.PriorRemaining, now)
	g.boundPriorLeases(voters)
	if g.deposed {
		return nil
	}
	if confirmed := g.quorumRound(voters); confirmed > g.confirmed {
		g.confirmed = confirmed
		g.quorumRTT = now - g.roundStart(confirmed)
		if confirmed >= g.announcedFrom {
			g.duration = g.announced
		}
		if confirmed >= g.lateRound {
			g.maxLatency = max(g.maxLatency, g.lateness)
			g.lateness = 0
		}
	}
	var grants []grant
	// Grant what is possible. The callback returns true for a node that no longer waits.
	g.waiting = slices.DeleteFunc(g.waiting, func(id Incarnation) bool {
		h := g.holders[id]
		if h.ended {
			return true
		}
		if id.UUID == voters.Self {
			h.ackedRound = g.round
		}
		round := min(h.ackedRound, g.confirmed)
		startedAt := g.roundStart(round)
		duration := h.lastRequest.grantDuration(startedAt, g.duration)
		if round <= h.grantedRound || g.round-round >= keptRounds || duration <= 0 {
			return false // no newly confirmed round, or the round is too old: keep waiting
		}
		h.grantedRound = round
		h.waiting = round < h.ackedRound // a later round that it acknowledged may still be confirmed
		h.expiry = max(h.expiry, startedAt+expiryBound(g.duration))
		grants = append(grants, grant{
			To: id, Request: h.lastRequest.number, Registration: h.registration, Duration: duration,
		})
		return !h.waiting
	})
	slices.SortFunc(grants, func(a, b grant) int { return strings.Compare(a.To.UUID, b.To.UUID) })
	return grants
}

// quorumRound returns the latest round that a quorum of voters has acknowledged. The leader's own voter
// acknowledges the latest round, because its term was read after that round started.
func (g *granter) quorumRound(voters voterState) uint64 {
	acked := make([]uint64, 0, typicalMaxVoters)
	for _, v := range voters.Voters {
		if v == voters.Self && voters.OwnTerm == g.term {
			acked = append(acked, g.round)
		} else {
			acked = append(acked, g.ackedRounds[v])
		}
	}
	if len(acked) == 0 {
		return 0
	}
	slices.Sort(acked)
	// A majority of the voters has acknowledged the lower median or a later round.
	return acked[(len(acked)-1)/2]
}

// typicalMaxVoters is the number of voters that quorumRound handles without allocating. It is not a
// limit.
const typicalMaxVoters = 16

// State is the leader's view of one node's lease.
type State = topology.Lease

// State returns the state of a node's lease for the registration in n. If the lease has certainly
// expired, State marks it as ended, which is final for that registration. For an unknown registration,
// it assumes that a lease of the maximum duration has just started.
func (g *granter) State(n Node, now time.Duration) State {
	h := g.holders[n.Incarnation]
	if h == nil || h.registration != n.Registration {
		return State{Remaining: expiryBound(MaxDuration), Duration: g.announced}
	}
	endsAt := max(h.expiry, h.priorExpiry)
	if !h.ended {
		endsAt = max(endsAt, h.expiry+g.loss.grace(h.lastRequest, g.announced))
		if g.isQuorumOverdue(now) && !h.inGrace {
			endsAt = max(endsAt, now+g.announced/retriesPerLease)
		}
		h.ended = now >= endsAt
	}
	// A node counts as renewing if its last request arrived within 3/4 of the lease duration.
	return State{
		Expired: h.ended, Remaining: max(0, endsAt-now), Duration: g.announced,
		Renewing: !h.ended && h.lastRequest.number != 0 && now-h.lastRequest.arrived <= g.duration*3/4,
		Slow:     h.slowSince != 0 && h.lastRequest.arrived-h.slowSince >= slowTimeout,
	}
}

// isQuorumOverdue reports whether a round has waited for its quorum a quarter of a lease longer than the last one did.
// The leader then hears from no majority, so the fault is probably its own. For example, a busy Go process may run
// its timers for some time without polling its sockets.
func (g *granter) isQuorumOverdue(now time.Duration) bool {
	if g.confirmed == 0 || g.confirmed == g.round {
		return false
	}
	return now-g.roundStart(g.confirmed+1) > g.quorumRTT+g.announced/4
}

// isRunning reports whether a node is active and its lease has not been reported as ended.
func (g *granter) isRunning(id Incarnation) bool {
	h := g.holders[id]
	return h != nil && !h.ended
}

// extendAll ensures that no running lease is reported as ended before the given time. This is always
// safe, because it only makes the leader wait longer.
func (g *granter) extendAll(until time.Duration) {
	for _, h := range g.holders {
		if !h.ended {
			h.expiry = max(h.expiry, until)
		}
	}
}
