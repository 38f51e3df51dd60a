package sim

import (
	"iter"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// link carries packets in one direction, in order.
type link struct {
	// connection increases when the packets in flight are lost.
	connection int
	// cuts is the number of faults that drop all packets.
	cuts int
	// busyUntil is the earliest arrival of the next packet.
	busyUntil time.Duration
	// loss is the probability that a transmission is lost.
	loss float64
	// distance adds to the delay of each packet.
	distance time.Duration
}

// retransmissionDelay returns the time that TCP needs to deliver a packet despite the link's losses.
// Linux first waits 200 ms, and doubles that for each further loss. The fourth transmission always arrives,
// because a link that is silent for 3 s counts as broken.
func (s *simulation) retransmissionDelay(l *link) (delay time.Duration) {
	for timeout := 200 * ms; timeout <= 800*ms && l.loss > 0 && s.chance(l.loss); timeout *= 2 {
		delay += timeout
	}
	return delay
}

func (s *simulation) machine(id string) *machine { return s.machines[id[1]-'0'] }

// reconnect replaces the connection to another machine, and tells both ends.
func (m *machine) reconnect(to *machine) {
	l := &m.links[to.index]
	l.connection++
	if l.cuts > 0 || m.process == nil || to.process == nil {
		return
	}
	sender, receiver := m.process, to.process
	sender.after(0, func() { sender.engine.Replication.PeerReset(to.id) })
	receiver.after(m.sim.latency, func() { receiver.engine.Replication.PeerReset(m.id) })
}

// cut drops the packets to another machine for a while.
func (m *machine) cut(to *machine, d time.Duration) {
	if m == to {
		return
	}
	m.sim.logf("%s cannot reach %s for %v", m.id, to.id, d)
	l := &m.links[to.index]
	l.cuts++
	l.connection++
	m.sim.after(d, func() {
		l.cuts--
		m.reconnect(to)
	})
}

func (p *process) sendPackets(to *machine) {
	s := p.sim
	l := &p.links[to.index]
	if to.index%2 == 1 { // As on a slow link, these nodes get a piece of the catch-up log in several packets.
		p.engine.Replication.LimitCopyPackets(to.id, 64)
	}
	for {
		packet := p.engine.Replication.AppendMessages(to.id, nil)
		if len(packet) == 0 {
			return
		}
		s.mix(packet)
		receiver, connection := to.process, l.connection
		if receiver == nil || l.cuts > 0 {
			continue
		}
		arrival := s.now + l.distance + s.delay(s.latency, 50*ms) + s.retransmissionDelay(l)
		l.busyUntil = max(l.busyUntil, arrival) + time.Duration(len(packet))*s.timePerByte
		receiver.after(l.busyUntil-s.now, func() {
			if l.connection == connection {
				receiver.receive(p.id, packet)
			}
		})
	}
}

// receive delivers a packet, and verifies that acknowledgements of earlier epochs and sessions have no effect.
func (p *process) receive(from string, packet []byte) {
	p.sim.story.tellPacket(from, p, packet)
	obsolete := p.obsoleteAcks(from, packet)
	before := p.matches(from, obsolete)
	p.must(p.engine.Replication.Receive(from, packet))
	clear(packet)
	for i, match := range p.matches(from, obsolete) {
		if match > before[i] {
			p.sim.failf("%s accepts an obsolete acknowledgement of p%d from %s", p.id, obsolete[i], from)
		}
	}
}

// The kinds of messages between nodes.
const (
	messageAppend = iota + 1
	messageAck
	messageProbeRequest
	messageCopyRequest
	messageCopy
	messageCompare
	messagePacedAck
)

// message is one part of a packet. Only the bodies of messageAppend, messageAck and messageCopy are decoded.
type message struct {
	partition int
	kind      byte
	append    replog.Append
	ack       replog.Ack
	// hasKeys means that a messageCopy is not empty.
	hasKeys bool
}

func decodePacket(packet []byte) iter.Seq[message] {
	return func(yield func(message) bool) {
		for d := wire.NewDecoder(packet[1:]); d.More(); {
			m := message{partition: d.Int(), kind: d.Byte()}
			switch m.kind {
			case messageAppend:
				m.append = replog.DecodeAppend(&d)
			case messageAck, messagePacedAck:
				m.kind, m.ack = messageAck, replog.DecodeAck(&d)
			case messageCopyRequest:
				for range 2 * d.Int() { // the bounds of the spans
					d.Bytes()
				}
			case messageCopy:
				d.Bytes()
				d.Bytes()
				replog.DecodePosition(&d)
				replog.DecodePosition(&d)
				m.hasKeys = len(d.Bytes()) > 0
			case messageCompare:
				d.Bytes()
			}
			if !yield(m) {
				return
			}
		}
	}
}

// obsoleteAcks returns the partitions for which a packet has an acknowledgement that does not fit the topology.
func (p *process) obsoleteAcks(from string, packet []byte) (partitions []int) {
	if p.view == nil {
		return nil
	}
	for m := range decodePacket(packet) {
		partition, ack := m.partition, m.ack
		if m.kind != messageAck || partition >= len(p.view.Partitions) {
			continue
		}
		assignment := p.view.Partitions[partition]
		r := assignment.Replica(from)
		if r == nil || ack.Epoch != assignment.Epoch || ack.Session != max(r.LogSession(), p.view.SplitAt) {
			partitions = append(partitions, partition)
		}
	}
	return partitions
}

// matches returns the index that a follower has acknowledged in each of the partitions, or 0.
func (p *process) matches(node string, partitions []int) []uint64 {
	if len(partitions) == 0 {
		return nil
	}
	matches := make([]uint64, len(partitions))
	for _, status := range p.engine.Status().Partitions {
		i := slices.Index(partitions, status.Index)
		for _, f := range status.Followers {
			if i >= 0 && f.Node == node {
				matches[i] = status.Last.Index - f.LagEntries
			}
		}
	}
	return matches
}

// transfer is a snapshot on its way.
type transfer struct {
	items image
	// lost are the items that the sender could not read. The receiver does not see them.
	lost map[*item]bool
	// done tells the sender that the transfer has ended. Only its first call has an effect.
	done func()
}

func (p *process) sendSnapshot(snapshot *replication.OutgoingSnapshot) {
	s := p.sim
	p.engine.Replication.SnapshotStarting(snapshot)
	ended := false
	t := &transfer{items: p.store.current().within(snapshot.Span), lost: p.lostVersions(snapshot.Span)}
	t.done = func() {
		if !ended {
			ended = true
			p.after(s.latency, func() { p.engine.Replication.SnapshotSent(snapshot) })
		}
	}
	receiver := s.machine(snapshot.Node).process
	aborted := !p.engine.Replication.SnapshotWanted(snapshot) && s.chance(0.5)
	aborted = aborted || !p.canRead(&snapshot.SnapshotHeader)
	if receiver == nil || p.links[receiver.index].cuts > 0 || aborted || s.chance(s.jitter) {
		t.done()
		return
	}
	s.logf("%s sends a snapshot of p%d to %s", p.id, snapshot.Partition, snapshot.Node)
	s.snapshots++
	header := snapshot.AppendTo(nil)
	receive := func() {
		incoming, err := replication.NewIncomingSnapshot(header)
		receiver.must(err)
		for _, it := range t.items {
			if !t.lost[it] {
				receiver.must(incoming.Observe(it.key, it.value))
			}
		}
		incoming.Context = t
		if !receiver.engine.Replication.OfferSnapshot(incoming) {
			t.done()
			return
		}
		receiver.startReplacing(stateKeyOf(incoming.Span))
		assignment := receiver.view.Partitions[incoming.Partition]
		session := max(assignment.Replica(receiver.id).LogSession(), receiver.view.SplitAt)
		isEarlier := t.items.appliedPosition().Epoch < assignment.Epoch
		if isEarlier || incoming.Session != session {
			s.failf("%s accepts a snapshot of p%d from an earlier epoch or session", receiver.id, incoming.Partition)
		}
	}
	if !s.hold(receiver, receive) {
		receiver.after(s.snapshotTransferTime+s.delay(2*ms, time.Second), receive)
	}
	if s.chance(4 * s.jitter) {
		receiver.after(s.between(0, 2*time.Second), receive)
	}
	s.after(time.Second, t.done) // The sender's timeout.
}

func (p *process) install(snapshot *replication.IncomingSnapshot) {
	s := p.sim
	t := snapshot.Context.(*transfer)
	p.afterDisk(p.writesStuck, s.delay(ms, 300*ms), func() {
		p.saveCheckpoint()
		p.installSnapshot(snapshot.Span, t.items, snapshot.Missing, t.lost)
		s.observeSnapshot(p.machine, snapshot.Partition)
		s.story.tellInstall(p, snapshot)
		p.crashSometimes()
		p.after(s.delay(ms, 100*ms), func() {
			p.engine.Replication.SnapshotInstalled(snapshot)
			p.finishReplacing(stateKeyOf(snapshot.Span))
			p.saveCheckpoint()
			t.done()
		})
	})
}
