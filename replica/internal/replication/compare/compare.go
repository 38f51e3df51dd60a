package compare

import (
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// timeout is how long a primary waits for the digests. The time starts again whenever a lagging follower
// gets closer to the position.
const timeout = 10 * time.Second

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

// Comparison compares one range of a partition on all its replicas. The engine owns it from Comparer.Start until it
// calls Env.Done.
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
	// followers are those of the primary at the start. awaited are the nodes that have not voted.
	followers []*replog.Follower
	awaited   []string
	votes     []vote
}

// Env connects a Comparer to its node.
type Env struct {
	// Clock measures the timeout.
	Clock *uptime.Clock
	// Topology returns the last applied topology, and Layout the layout of storage.
	Topology func() *topology.Topology
	Layout   func() format.Layout
	// Pace returns whether a follower of a local primary follows the log, and when it last stored an entry.
	Pace func(partition int, node string) (followsLog bool, progressAt uptime.Time)
	// MessageReady reports that Partition.TakeMessages has a message for a node.
	MessageReady func(partition int, node string)
	// ApplyNeeded reports that a comparison waits for entries that the replica should apply without delay.
	ApplyNeeded func(partition int)
	// StartChecksum passes work to the driver.
	StartChecksum func(*Checksum)
	// Outvoted reports that a span of a local replica is wrong.
	Outvoted func(kv.Span)
	// Done returns a comparison with its result.
	Done func(*Comparison)
}

// Replica is what a comparison needs to know about the local replica of its partition.
type Replica interface {
	// Applied returns the state that storage has reported.
	Applied() *format.AppliedState
	// IsActive reports false while a snapshot replaces the data, and while it is being deleted.
	IsActive() bool
	// IsApplying reports whether a write of the replica's storage is in flight.
	IsApplying() bool
	// IsDamaged reports whether storage may lack keys of the replica, or have wrong ones.
	IsDamaged() bool
	// IsOpenPrimary reports whether this node is the primary, and has applied all entries of earlier epochs.
	IsOpenPrimary() bool
}

// Comparer has what the comparisons on one node share.
type Comparer struct {
	nodeID string
	env    Env
	// lastID numbers the comparisons that this process leads.
	lastID uint64
}

// New returns the comparer of the node with the given ID.
func New(nodeID string, env Env) *Comparer { return &Comparer{nodeID: nodeID, env: env} }

// Partition is a local replica's part in comparisons.
type Partition struct {
	comparer *Comparer
	index    int
	log      *replog.Replica
	replica  Replica

	// running is the comparison that this node leads as the primary, or nil.
	running *Comparison
	// request is the latest one, and requester has sent it. isWaiting is true until the replica reaches its position.
	request   checksumRequest
	requester string
	isWaiting bool
	// outbox has at most one message of each step for each node.
	outbox []addressedMessage
}

// NewPartition returns the state of a new local replica. It only reads the arguments.
func (r *Comparer) NewPartition(index int, log *replog.Replica, replica Replica) *Partition {
	return &Partition{comparer: r, index: index, log: log, replica: replica}
}

func (p *Partition) assignment() *topology.Partition {
	return p.comparer.env.Topology().Partitions[p.index]
}

// reasonNotPrimary is the Reason of a comparison on a node that is not, or no longer, the open primary.
const reasonNotPrimary = "the primary has changed"

// Start starts a comparison of p, which is nil if the node has no replica. It has a verdict only if this node is the
// primary, all replicas are undamaged and in-sync or lagging, and no other comparison of the partition is running.
// If Start reports true, the caller must call Partition.Continue.
func (r *Comparer) Start(p *Partition, c *Comparison) bool {
	c.Reason = reasonNotPrimary
	if p != nil {
		c.Reason = p.obstacle()
	}
	if c.Reason == "" && p.running != nil {
		c.Reason = "another comparison is running"
	}
	if c.Reason != "" {
		r.env.Done(c)
		return false
	}
	if span := r.env.Layout().Span(p.index); !span.Contains(c.From) {
		c.From = span.Start
	}
	r.lastID++
	c.request = checksumRequest{id: r.lastID, position: p.log.Log().Last(), from: string(c.From), maxBytes: c.MaxBytes}
	c.deadline = r.env.Clock.Now() + timeout
	c.followers = p.log.Followers()
	for _, replica := range p.assignment().Replicas {
		c.awaited = append(c.awaited, replica.Node)
	}
	p.running = c
	for _, node := range slices.Clone(c.awaited) {
		p.send(node, Message{step: stepRequest, request: c.request})
	}
	return true
}

// obstacle returns the reason why this node cannot lead a comparison, or "".
func (p *Partition) obstacle() string {
	if !p.replica.IsOpenPrimary() {
		return reasonNotPrimary
	}
	for _, r := range p.assignment().Replicas {
		switch {
		case r.HasBadData():
			return "the replica on " + r.Node + " is damaged"
		case r.State != topology.ReplicaInSync && r.State != topology.ReplicaLagging:
			return "the replica on " + r.Node + " is not in sync"
		}
	}
	for _, f := range p.log.Followers() {
		if followsLog, _ := p.comparer.env.Pace(p.index, f.Node); !followsLog {
			return "the lagging replica on " + f.Node + " needs a snapshot, or its disk is full"
		}
	}
	return ""
}

// send queues a message, or handles it if it is for this node.
func (p *Partition) send(node string, m Message) {
	if node == p.comparer.nodeID {
		p.Handle(node, m)
		return
	}
	isObsolete := func(old addressedMessage) bool { return old.node == node && old.step == m.step }
	p.outbox = append(slices.DeleteFunc(p.outbox, isObsolete), addressedMessage{node, m})
	p.comparer.env.MessageReady(p.index, node)
}

// TakeMessages returns the queued messages for a node. They must precede the partition's later entries on the link.
func (p *Partition) TakeMessages(node string) (messages []Message) {
	if len(p.outbox) == 0 {
		return nil
	}
	for _, m := range p.outbox {
		if m.node == node {
			messages = append(messages, m.Message)
		}
	}
	p.outbox = slices.DeleteFunc(p.outbox, func(m addressedMessage) bool { return m.node == node })
	return messages
}

// Handle handles a message from the replica on a node. The caller must call Continue.
func (p *Partition) Handle(node string, m Message) {
	switch m.step {
	case stepRequest:
		if m.request.position.Epoch >= p.log.Epoch() {
			p.request = m.request
			p.requester = node
			p.isWaiting = true
		}
	case stepDigest, stepRefusal:
		if c := p.running; c != nil && c.request == m.request && slices.Contains(c.awaited, node) {
			p.countVote(node, m)
		}
	case stepOutvoted:
		if p.request == m.request && p.requester == node && m.request.position.Epoch == p.log.Epoch() {
			p.replaceRange(m.request.from, m.digest.next)
		}
	}
}

func (p *Partition) countVote(node string, m Message) {
	c := p.running
	if m.step == stepRefusal {
		p.finish("the replica on " + node + " is damaged or is being replaced")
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
	if c.Verdict == VerdictNoMajority || (c.Verdict == VerdictOutvoted && p.assignment().Mismatch) {
		c.Verdict = VerdictNoMajority
		c.Outvoted = nil
		reason = describeVotes(c.votes)
	}
	if accepted.next != "" {
		c.Next = []byte(accepted.next)
	}
	p.finish(reason)
	for _, outvoted := range c.Outvoted {
		p.send(outvoted, Message{step: stepOutvoted, request: c.request, digest: accepted})
	}
}

func (p *Partition) finish(reason string) {
	c := p.running
	p.running = nil
	c.Reason = reason
	p.comparer.env.Done(c)
}

// PrimaryStopped ends the comparison that this node leads, if there is one.
func (p *Partition) PrimaryStopped() {
	if p.running != nil {
		p.finish(reasonNotPrimary)
	}
}

// replaceRange starts the repair of a range in which the local replica was outvoted.
func (p *Partition) replaceRange(from, next string) {
	span := p.comparer.env.Layout().Span(p.index)
	wrong := kv.Span{Start: []byte(from), End: span.End}
	if span.Contains([]byte(next)) {
		wrong.End = []byte(next)
	}
	if span.Contains(wrong.Start) && wrong.Contains(wrong.Start) {
		p.comparer.env.Outvoted(wrong)
	}
}

// Continue does the steps that have become possible or necessary. Call it after each change of the replica, and on the
// primary also every uptime.TickInterval.
func (p *Partition) Continue() {
	if c := p.running; c != nil {
		switch reason := p.obstacle(); {
		case reason != "":
			p.finish(reason)
		case !slices.Equal(c.followers, p.log.Followers()):
			p.finish("the replicas have changed")
		case p.comparer.env.Clock.Now() >= p.extendDeadline():
			p.finish("the replica on " + c.awaited[0] + " has not responded")
		}
	}
	if p.isWaiting {
		p.startChecksumIfReady()
	}
}

// IsRunning reports whether Continue has work, now or later.
func (p *Partition) IsRunning() bool { return p.running != nil || p.isWaiting }

// extendDeadline makes the comparison wait for as long as its lagging followers approach its position. It returns the
// new deadline.
func (p *Partition) extendDeadline() uptime.Time {
	c := p.running
	for _, f := range c.followers {
		if !f.InSync && f.Match < c.request.position.Index {
			_, progressAt := p.comparer.env.Pace(p.index, f.Node)
			c.deadline = max(c.deadline, progressAt+timeout)
		}
	}
	return c.deadline
}

func (p *Partition) startChecksumIfReady() {
	env, applied := &p.comparer.env, p.replica.Applied()
	if p.replica.IsApplying() || applied.Index < p.request.position.Index {
		env.ApplyNeeded(p.index)
		return
	}
	p.isWaiting = false
	if applied.Position != p.request.position || !p.canVote() {
		p.send(p.requester, Message{step: stepRefusal, request: p.request})
		return
	}
	env.StartChecksum(&Checksum{request: p.request, partition: p.index, layout: env.Layout()})
}

// canVote reports whether the replica's storage should hold exactly the result of the entries that it has applied.
// A replica that has split may still be at the position of a request, but it has only half of the keys.
func (p *Partition) canVote() bool {
	isCurrent := p.request.position.Epoch == p.log.Epoch() && p.log.Session() != 0
	return isCurrent && p.replica.IsActive() && !p.replica.IsDamaged()
}

// ApplyLimit returns the last index that the next storage batch may apply, or math.MaxUint64.
func (p *Partition) ApplyLimit() uint64 {
	if stop := p.request.position.Index; p.isWaiting && p.replica.Applied().Index < stop {
		return stop
	}
	return math.MaxUint64
}

// ChecksumDone reports that Checksum.Run has returned, with or without an error.
func (p *Partition) ChecksumDone(c *Checksum) {
	if p.request != c.request {
		return
	}
	response := Message{step: stepDigest, request: c.request, digest: c.digest}
	if c.err != nil || !p.canVote() {
		response = Message{step: stepRefusal, request: c.request}
	}
	p.send(p.requester, response)
}
