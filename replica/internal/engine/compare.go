package engine

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Comparing replicas
//
// Block checksums do not reveal data that was already wrong when storage wrote it. The replicas therefore hash their
// data at one log position, as in CockroachDB's consistency checker. Here the request is a message and not an entry,
// so a comparison stores nothing. It covers one short range, so its iterators pin memtables and files only briefly.
//
//  1. Compare picks the end of the primary's log, and sends that position to the followers. The request precedes all
//     later entries on each link, so no follower has applied more. A lagging follower keeps the request until it
//     reaches the position.
//  2. Each replica ends a storage batch at the position (applyLimit). The driver opens an iterator before it writes
//     the next batch, and hashes the range while writes continue.
//  3. The primary collects the digests, and judge decides.
//  4. A replica that a majority has outvoted treats the range as damaged, and fetches it from the others.
//
// Invariants:
//
//   - A verdict needs the digest of every replica, each read at the same position from undamaged data. A new epoch, a
//     change of the replicas, or a lost message ends the comparison without a verdict.
//   - A replica replaces only the range in which it was outvoted. Elsewhere it may be part of the majority.
//   - No replica is outvoted while topology.Partition.Mismatch is set. A new replica copies the primary, so a majority
//     that forms after a tie may consist of copies of the wrong data.

// compareTimeout is how long a primary waits for the digests. The time starts again whenever a lagging follower
// gets closer to the position.
const compareTimeout = 10 * time.Second

// Verdict is the outcome of a Comparison.
type Verdict uint8

const (
	// VerdictNone means that the replicas could not be compared. The caller may try again.
	VerdictNone Verdict = iota
	// VerdictEqual means that all replicas have the same data in the range.
	VerdictEqual
	// VerdictOutvoted means that a minority differs, and has been told to replace the range. That message may be
	// lost, so the caller should compare the range again.
	VerdictOutvoted
	// VerdictNoMajority means that the replicas differ, and that no trusted majority agrees. All keep their data.
	VerdictNoMajority
)

// Comparison compares one range of a partition on all its replicas. The engine owns it from Compare until it appears
// in Effects.Compared.
type Comparison struct {
	Partition int
	// From is the Next of the previous range. A key outside the partition, such as nil, selects the first range.
	From []byte
	// MaxBytes is the size at which the range ends.
	MaxBytes int
	// Context is for the driver's own use.
	Context any

	// Verdict and the following fields are the result. Reason explains VerdictNone and VerdictNoMajority.
	Verdict Verdict
	Reason  string
	// Outvoted has the nodes of the minority.
	Outvoted []string
	// Next is the start of the next range, or nil after the last one.
	Next []byte
	// Bytes is how much all replicas together have read.
	Bytes int

	request  checksumRequest
	deadline uptime.Time
	// members are those of the primary at the start. awaited are the nodes that have not voted.
	members []*member
	awaited []string
	votes   []vote
}

// compareState is a replica's part in comparisons.
type compareState struct {
	// running is the comparison that this node leads as the primary, or nil.
	running *Comparison
	// request is the latest one, and requester has sent it. waiting is true until the replica reaches its position.
	request   checksumRequest
	requester string
	waiting   bool
	// outbox has at most one message of each step for each node.
	outbox []addressedMessage
}

type addressedMessage struct {
	node string
	compareMessage
}

// compareStep is the kind of a compareMessage.
type compareStep byte

const (
	stepRequest  compareStep = iota + 1 // to a replica
	stepDigest                          // to the primary, with the replica's digest
	stepRefusal                         // to the primary
	stepOutvoted                        // to a replica, with the majority's digest
)

type compareMessage struct {
	step    compareStep
	request checksumRequest
	digest  digest
}

func (m *compareMessage) encode() []byte {
	b := wire.AppendUint([]byte{byte(m.step)}, m.request.id)
	b = replog.AppendPosition(b, m.request.position)
	b = wire.AppendInt(wire.AppendBytes(b, m.request.from), m.request.maxBytes)
	b = wire.AppendUint(b, m.digest.sum)
	return wire.AppendInt(wire.AppendBytes(b, m.digest.next), m.digest.bytes)
}

func decodeCompareMessage(packet *wire.Decoder) compareMessage {
	d := wire.NewDecoder(packet.Bytes())
	m := compareMessage{
		step: compareStep(d.Byte()),
		request: checksumRequest{
			id: d.Uint(), position: replog.DecodePosition(&d), from: string(d.Bytes()), maxBytes: d.Int(),
		},
		digest: digest{sum: d.Uint(), next: string(d.Bytes()), bytes: d.Int()},
	}
	if d.Finish() != nil || m.step < stepRequest || m.step > stepOutvoted {
		packet.Fail()
	}
	return m
}

// Compare starts a comparison. It has a verdict only if this node is the primary, all replicas are undamaged and
// in-sync or lagging, and no other comparison of the partition is running.
func (e *Engine) Compare(c *Comparison) {
	p := e.partition(c.Partition)
	c.Reason = e.obstacleToComparing(p)
	if c.Reason == "" && p.compare.running != nil {
		c.Reason = "another comparison is running"
	}
	if c.Reason != "" {
		e.effects.Compared = append(e.effects.Compared, c)
		return
	}
	if span := e.layout.Span(p.index); !span.Contains(c.From) {
		c.From = span.Start
	}
	e.lastComparisonID++
	c.request = checksumRequest{
		id: e.lastComparisonID, position: p.log().Last(), from: string(c.From), maxBytes: c.MaxBytes,
	}
	c.deadline = e.clock.Now() + compareTimeout
	c.members = p.primary.followers
	for _, r := range e.topology.Partitions[p.index].Replicas {
		c.awaited = append(c.awaited, r.Node)
	}
	p.compare.running = c
	for _, node := range slices.Clone(c.awaited) {
		e.sendCompareMessage(p, node, compareMessage{step: stepRequest, request: c.request})
	}
	e.scheduleWork(p)
}

// obstacleToComparing returns the reason why this node cannot lead a comparison, or "". p may be nil.
func (e *Engine) obstacleToComparing(p *partition) string {
	if p == nil || p.primary == nil || !p.primary.open {
		return "the primary has changed"
	}
	for _, r := range e.topology.Partitions[p.index].Replicas {
		switch {
		case r.Damaged():
			return "the replica on " + r.Node + " is damaged"
		case r.State != topology.ReplicaInSync && r.State != topology.ReplicaLagging:
			return "the replica on " + r.Node + " is not in sync"
		}
	}
	for _, m := range p.primary.followers {
		if !m.follower.InSync && !m.lag.IsTimed() {
			return "the lagging replica on " + m.peer.id + " needs a snapshot, or its disk is full"
		}
	}
	return ""
}

// sendCompareMessage queues a message, or handles it if it is for this node.
func (e *Engine) sendCompareMessage(p *partition, node string, m compareMessage) {
	if node == e.config.NodeID {
		e.handleCompareMessage(p, node, m)
		return
	}
	isObsolete := func(old addressedMessage) bool { return old.node == node && old.step == m.step }
	p.compare.outbox = append(slices.DeleteFunc(p.compare.outbox, isObsolete), addressedMessage{node, m})
	e.scheduleMessage(p, node)
}

// appendCompareMessages must precede the partition's other messages in a packet.
func appendCompareMessages(b []byte, p *partition, node string) []byte {
	if p == nil || len(p.compare.outbox) == 0 {
		return b
	}
	for _, m := range p.compare.outbox {
		if m.node == node {
			b = wire.AppendBytes(appendMessageHeader(b, p, messageCompare), m.encode())
		}
	}
	p.compare.outbox = slices.DeleteFunc(p.compare.outbox, func(m addressedMessage) bool { return m.node == node })
	return b
}

// handleCompareMessage handles a message. The caller must call scheduleWork.
func (e *Engine) handleCompareMessage(p *partition, node string, m compareMessage) {
	state := &p.compare
	switch m.step {
	case stepRequest:
		if m.request.position.Epoch >= p.replica.Epoch() {
			state.request = m.request
			state.requester = node
			state.waiting = true
		}
	case stepDigest, stepRefusal:
		if c := state.running; c != nil && c.request == m.request && slices.Contains(c.awaited, node) {
			e.countVote(p, node, m)
		}
	case stepOutvoted:
		if state.request == m.request && state.requester == node && m.request.position.Epoch == p.replica.Epoch() {
			e.replaceRange(p, m.request.from, m.digest.next)
		}
	}
}

func (e *Engine) countVote(p *partition, node string, m compareMessage) {
	c := p.compare.running
	if m.step == stepRefusal {
		e.finishComparison(p, "the replica on "+node+" is damaged or is being replaced")
		return
	}
	c.awaited = slices.DeleteFunc(c.awaited, func(other string) bool { return other == node })
	c.votes = append(c.votes, vote{node: node, digest: m.digest})
	c.Bytes += m.digest.bytes
	if len(c.awaited) > 0 {
		return
	}
	var accepted digest
	c.Verdict, accepted, c.Outvoted = judge(c.votes)
	var reason string
	if c.Verdict == VerdictNoMajority || (c.Verdict == VerdictOutvoted && e.topology.Partitions[p.index].Mismatch) {
		c.Verdict = VerdictNoMajority
		c.Outvoted = nil
		reason = describeVotes(c.votes)
	}
	if accepted.next != "" {
		c.Next = []byte(accepted.next)
	}
	e.finishComparison(p, reason)
	for _, outvoted := range c.Outvoted {
		e.sendCompareMessage(p, outvoted, compareMessage{step: stepOutvoted, request: c.request, digest: accepted})
	}
}

func (e *Engine) finishComparison(p *partition, reason string) {
	c := p.compare.running
	p.compare.running = nil
	c.Reason = reason
	e.effects.Compared = append(e.effects.Compared, c)
}

// replaceRange starts the repair of a range in which the local replica was outvoted.
func (e *Engine) replaceRange(p *partition, from, next string) {
	span := e.layout.Span(p.index)
	wrong := kv.Span{Start: []byte(from), End: span.End}
	if span.Contains([]byte(next)) {
		wrong.End = []byte(next)
	}
	if span.Contains(wrong.Start) && wrong.Contains(wrong.Start) {
		e.ReportDiverged(wrong)
	}
}

// continueComparison does the steps that a change of the partition has made possible or necessary.
func (e *Engine) continueComparison(p *partition) {
	if c := p.compare.running; c != nil {
		c.extendDeadline()
		switch reason := e.obstacleToComparing(p); {
		case reason != "":
			e.finishComparison(p, reason)
		case !slices.Equal(c.members, p.primary.followers):
			e.finishComparison(p, "the replicas have changed")
		case e.clock.Now() >= c.deadline:
			e.finishComparison(p, "the replica on "+c.awaited[0]+" has not responded")
		}
	}
	if p.compare.waiting {
		e.startChecksumIfReady(p)
	}
}

// extendDeadline makes the comparison wait for as long as its lagging followers approach its position.
func (c *Comparison) extendDeadline() {
	for _, m := range c.members {
		if !m.follower.InSync && m.follower.Match < c.request.position.Index {
			c.deadline = max(c.deadline, m.lag.ProgressAt()+compareTimeout)
		}
	}
}

func (e *Engine) startChecksumIfReady(p *partition) {
	request := p.compare.request
	if p.applying || p.applied.Index < request.position.Index {
		e.scheduleApply(p)
		return
	}
	p.compare.waiting = false
	if p.applied.Position != request.position || !e.canVote(p) {
		e.sendCompareMessage(p, p.compare.requester, compareMessage{step: stepRefusal, request: request})
		return
	}
	e.effects.Checksums = append(e.effects.Checksums, &Checksum{request: request, partition: p.index, layout: e.layout})
}

// canVote reports whether the replica's storage should hold exactly the result of the entries that it has applied.
// A replica that has split may still be at the position of a request, but it has only half of the keys.
func (e *Engine) canVote(p *partition) bool {
	isCurrent := p.compare.request.position.Epoch == p.replica.Epoch() && p.replica.Session() != 0
	return isCurrent && p.state == partitionActive && !e.IsDamaged(p.index)
}

// applyLimit returns the last index that the next storage batch may apply.
func (p *partition) applyLimit() uint64 {
	if stop := p.compare.request.position.Index; p.compare.waiting && p.applied.Index < stop {
		return min(stop, p.applicableIndex())
	}
	return p.applicableIndex()
}

// ChecksumDone reports that Checksum.Run has returned, with or without an error.
func (e *Engine) ChecksumDone(c *Checksum) {
	p := e.partition(c.partition)
	if p == nil || p.compare.request != c.request {
		return
	}
	response := compareMessage{step: stepDigest, request: c.request, digest: c.digest}
	if c.err != nil || !e.canVote(p) {
		response = compareMessage{step: stepRefusal, request: c.request}
	}
	e.sendCompareMessage(p, p.compare.requester, response)
}
