package engine

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

// A packet between nodes is Version followed by messages. A message is a partition's index,
// one of these kinds, and a body.
const (
	messageAppend       = iota + 1 // replog.Append
	messageAck                     // replog.Ack
	messageProbeRequest            // no body; the follower may have missed an Append
	messageCopyRequest             // format.SpanSet
	messageCopy                    // repair.Piece
	messageCompare                 // compare.Message
)

// peer is this node's record of another node.
type peer struct {
	id   string
	link *catchup.Link
	// pending are the partitions that may have a message for the node.
	pending worklist.Queue
	// repairMessages wait for a packet. sentRepairLast means that the last packet had one.
	repairMessages []repairMessage
	sentRepairLast bool
	// sentCopyLast means that the last packet had entries for a learner.
	sentCopyLast bool
	// notified is true from the node's appearance in Effects.Peers until pending is empty.
	notified bool
}

// peer returns the record of a node, and creates it if necessary.
func (e *Engine) peer(id string) *peer {
	if e.peers[id] == nil {
		e.peers[id] = &peer{id: id, link: e.copies.Link(id)}
		e.peerOrder = append(e.peerOrder, id)
	}
	return e.peers[id]
}

// updatePeers passes the topology to the components, and forgets nodes that have left.
func (e *Engine) updatePeers() {
	e.lag.SetTopology(e.topology)
	e.copies.SetTopology(e.topology, e.config.NodeID)
	e.rounds.SetFullyReplicated(len(e.topology.Nodes) <= e.topology.Config.ReplicationFactor)
	e.peerOrder = slices.DeleteFunc(e.peerOrder, func(id string) bool {
		n := e.topology.Node(id)
		if n == nil {
			delete(e.peers, id)
			e.rounds.Forget(id)
		}
		return n == nil
	})
	for _, n := range e.topology.Nodes {
		e.peer(n.ID)
	}
}

func (e *Engine) wakePeer(peer *peer) {
	if !peer.notified {
		peer.notified = true
		e.effects.Peers = append(e.effects.Peers, peer.id)
	}
}

// wakePeers sends the commit indexes that no other message has carried.
func (e *Engine) wakePeers() {
	for _, id := range e.peerOrder {
		if peer := e.peers[id]; peer.pending.Len() > 0 || len(peer.repairMessages) > 0 || peer.link.HasPiece() {
			e.wakePeer(peer)
		}
	}
}

// followerRole is the state of a replica that is not the primary.
type followerRole struct {
	// primary is the node that has sent the last current Append, or "".
	primary string
	// acknowledged is the last Ack.Match sent to it. ackDue forces an Ack even if that is unchanged.
	acknowledged uint64
	ackDue       bool
	rejection    *replog.Rejection
	// starved is true after the replica has dropped entries for lack of room.
	starved bool
	// probeFrom is the node that is due a probe request, or "".
	probeFrom string
}

func (p *partition) hasAck() bool {
	f := &p.follower
	return f.primary != "" && (f.ackDue || p.replica.Ack().Match > f.acknowledged)
}

func (e *Engine) scheduleAck(p *partition) {
	if p.hasAck() && !e.delaysAck(p) {
		e.scheduleMessage(p, p.follower.primary)
	}
}

// requestProbe asks a primary to find out where this replica's log ends.
func (e *Engine) requestProbe(p *partition, node string) {
	if node != "" && node != e.config.NodeID {
		p.follower.probeFrom = node
		e.scheduleMessage(p, node)
	}
}

func (e *Engine) scheduleMessage(p *partition, node string) {
	peer := e.peer(node)
	peer.pending.Push(p.index)
	e.wakePeer(peer)
}

// SendLimit returns the last index that the primary may send to a follower.
//
// Two followers may each be full of uncommitted entries that the other has no room for. With a MinInSyncReplicas of
// at most 2, evicting one of them ends that deadlock. Otherwise the primaries prevent it by resource ordering: a node
// that has proposed more than its share of every log sends an entry to one follower after the other, by node ID.
// The full follower with the highest ID then holds an entry that waits only for nodes with room.
func (pr *primary) SendLimit(f *replog.Follower) uint64 {
	e, p := pr.engine, pr.partition
	limit := p.lastReleased()
	if e.topology.MinInSyncReplicas() <= 2 || e.usage.proposed <= e.config.maxUnorderedBytes(len(e.topology.Nodes)) {
		return limit
	}
	for _, other := range pr.followers {
		if other.follower.Required && other.peer.id < f.Node {
			limit = min(limit, other.follower.Match)
		}
	}
	return max(limit, p.replica.Commit())
}

func (e *Engine) scheduleAppend(p *partition, m *member) {
	m.copy.Schedule()
	m.copy.MeasureSize(e.layout)
	switch {
	case m.lag.IsPaused():
	case p.replica.HasEntriesFor(m.follower, p.primary.SendLimit(m.follower), m.copy.Window()):
		m.peer.pending.Push(p.index)
		e.wakePeer(m.peer)
	case p.replica.HasCommitFor(m.follower):
		m.peer.pending.Push(p.index) // The next packet or tick carries it.
	case m.follower.State == replog.NeedsSnapshot:
		e.startSnapshot(p, m)
	}
}

// AppendMessages appends the next packet for a node to b, or nothing if there are no messages.
// After the node has appeared in Effects.Peers, call it until it appends nothing. The packets must
// arrive in order. Call PeerReset if some may have been lost.
func (e *Engine) AppendMessages(node string, b []byte) []byte {
	peer := e.peers[node]
	if peer == nil {
		return b
	}
	peer.sentCopyLast = false
	start := len(b)
	b = append(b, format.Version)
	b = peer.appendRepairMessage(b)
	for peer.pending.Len() > 0 && len(b)-start <= e.config.quantumBytes() {
		p := e.partition(peer.pending.Pop())
		if p == nil {
			continue
		}
		for _, message := range p.compare.TakeMessages(node) {
			b = message.AppendTo(appendMessageHeader(b, p, messageCompare))
		}
		if p.primary != nil {
			b = e.appendPrimaryMessage(b, p, peer)
		} else {
			b = e.appendFollowerMessages(b, p, node)
		}
	}
	if len(b)-start <= e.config.quantumBytes() {
		b = e.appendCatchUpMessage(b, peer)
	}
	if len(b) == start+1 {
		peer.notified = false
		return b[:start]
	}
	return b
}

// SentCopy reports whether the last packet for a node has entries for a learner. The driver should pace such a packet.
func (e *Engine) SentCopy(node string) bool {
	peer := e.peers[node]
	return peer != nil && peer.sentCopyLast
}

func appendMessageHeader(b []byte, p *partition, kind byte) []byte {
	return append(wire.AppendInt(b, p.index), kind)
}

func (e *Engine) appendPrimaryMessage(b []byte, p *partition, peer *peer) []byte {
	m := p.primary.member(peer.id)
	if m == nil || m.lag.IsPaused() {
		return b
	}
	through, window := p.primary.SendLimit(m.follower), m.copy.Window()
	message, ok := p.replica.NextAppend(m.follower, through, window, min(window, e.config.quantumBytes()))
	if !ok {
		return b
	}
	if !m.follower.InSync && len(message.Entries) > 0 {
		peer.sentCopyLast = true
	}
	if p.replica.HasEntriesFor(m.follower, through, window) {
		peer.pending.Push(p.index)
	}
	return message.AppendTo(appendMessageHeader(b, p, messageAppend))
}

func (e *Engine) appendFollowerMessages(b []byte, p *partition, node string) []byte {
	f := &p.follower
	if f.primary == node && p.hasAck() {
		ack := p.replica.Ack()
		ack.Rejection = f.rejection
		f.acknowledged = ack.Match
		f.ackDue = false
		f.rejection = nil
		if e.isBlockedCatchUp(p) || p.repair.HasUnreportedDamage() {
			ack.Match = 0 // The primary keeps probing until it learns the real index.
		}
		b = ack.AppendTo(appendMessageHeader(b, p, messageAck))
	}
	if f.probeFrom == node {
		f.probeFrom = ""
		b = appendMessageHeader(b, p, messageProbeRequest)
	}
	return b
}

// Receive handles a packet that another node's AppendMessages has produced. It does not keep packet.
// The error is version.ErrIncompatible or wire.ErrMalformed; the driver should then close the connection.
func (e *Engine) Receive(node string, packet []byte) error {
	d := wire.NewDecoder(packet)
	if err := format.CheckVersion(&d); err != nil {
		return err
	}
	for d.More() {
		p := e.partition(d.Int())
		var message replog.Append
		var ack replog.Ack
		var comparison compare.Message
		var wanted format.SpanSet
		var piece *repair.Piece
		kind := d.Byte()
		switch kind {
		case messageAppend:
			message = replog.DecodeAppend(&d)
		case messageAck:
			ack = replog.DecodeAck(&d)
		case messageCompare:
			comparison = compare.DecodeMessage(&d)
		case messageCopyRequest:
			wanted = format.DecodeSpanSet(&d)
		case messageCopy:
			piece = repair.DecodePiece(&d)
		case messageProbeRequest:
		default:
			d.Fail()
		}
		if d.Err() != nil || p == nil || p.state != partitionActive {
			continue
		}
		switch kind {
		case messageAppend:
			e.handleAppend(p, node, &message)
		case messageAck:
			e.handleAck(p, node, &ack)
		case messageCompare:
			p.compare.Handle(node, comparison)
		case messageCopyRequest:
			p.repair.HandleRequest(node, wanted)
		case messageCopy:
			p.repair.HandlePiece(node, piece)
		case messageProbeRequest:
			p.probe(node)
		}
		e.scheduleWork(p)
	}
	return d.Err()
}

func (e *Engine) handleAppend(p *partition, node string, message *replog.Append) {
	if !p.replica.IsCurrent(message) {
		return
	}
	f := &p.follower
	if f.primary != node || message.Epoch > p.replica.Epoch() {
		*f = followerRole{primary: node}
	}
	if p.repair.PrecedesDiscard(p.applied.Position) {
		p.requestSnapshot(message)
		return
	}
	if !e.hasLogRoom() {
		// Backpressure. The rest of the message may commit or truncate entries, which makes room.
		needsRoom := func(entry replog.Entry) bool {
			if len(entry.Data) == 0 {
				// An epoch mark must pass if a commit waits for it, or if it truncates the log.
				return entry.Index <= message.Commit && entry.Index > p.LastIndex()
			}
			return !p.Log().Has(entry.Position)
		}
		if i := slices.IndexFunc(message.Entries, needsRoom); i >= 0 {
			message.Entries = message.Entries[:i]
			f.starved = true
			e.starved.Push(p.index)
		}
	}
	if len(message.Entries) > 0 {
		e.rounds.ObserveEntries(node)
	}
	rejection := p.replica.HandleAppend(message)
	// A starved replica rejects only probes. Otherwise the primary would resend entries in a tight loop.
	rejects := rejection != nil && (message.Probe || !f.starved)
	// The first rejection of a round tells the primary how far back the logs differ. The others follow from it.
	if rejects && (f.rejection == nil || f.rejection.Round != rejection.Round) {
		f.rejection = rejection
		f.ackDue = true
	}
	f.ackDue = f.ackDue || message.Probe
}

// resumeStarved requests the entries that followers have dropped, once the node has room.
func (e *Engine) resumeStarved() {
	for e.starved.Len() > 0 && e.hasLogRoom() {
		if p := e.partition(e.starved.Pop()); p != nil && p.follower.starved {
			p.follower.starved = false
			e.requestProbe(p, p.follower.primary)
		}
	}
}

func (e *Engine) handleAck(p *partition, node string, ack *replog.Ack) {
	if p.primary == nil {
		return
	}
	m := p.primary.member(node)
	if m == nil {
		return
	}
	if !p.replica.HandleAck(m.follower, ack) {
		return
	}
	confirmed, known := p.confirmed[node]
	if !known || (ack.Rejection == nil && ack.Match < confirmed.Index) {
		return
	}
	delete(p.confirmed, node)
	lossExpected := e.topology.Node(node).Volatile || e.topology.Partitions[p.index].Replica(node).Rebuilding()
	if ack.Rejection != nil && ack.Rejection.Last.Compare(confirmed) < 0 && !lossExpected {
		lost := confirmed.Index - min(ack.Rejection.Last.Index, confirmed.Index)
		e.notify(Notice{Kind: NoticeLostEntries, Partition: p.index, Node: node, Entries: lost})
	}
}

// probe makes the primary find out where the log of its follower on the node ends.
func (p *partition) probe(node string) {
	if p.primary == nil {
		return
	}
	if m := p.primary.member(node); m != nil && m.follower.State == replog.Replicating {
		p.replica.Probe(m.follower)
	}
}

// PeerReset reports that packets to or from a node may have been lost. Call it whenever a new
// connection to or from the node is established.
func (e *Engine) PeerReset(node string) {
	if peer := e.peers[node]; peer != nil {
		peer.notified = false
	}
	for _, p := range e.partitions {
		if p == nil {
			continue
		}
		p.probe(node)
		if p.follower.primary == node {
			e.requestProbe(p, node)
		}
		e.scheduleWork(p)
	}
}

// isBlockedCatchUp reports whether the local replica is catching up on a node whose log does not finish a write.
// Such a replica responds to probes, but reports no progress. It has the whole log of an idle partition without
// writing anything, so a primary that needs a replica would promote it, and the next write would block.
// The primary cannot use the node's impairment instead, because that outlasts the fault by seconds.
func (e *Engine) isBlockedCatchUp(p *partition) bool {
	return e.lag.Disk().IsLogBlocked() && e.isCatchingUp(e.topology.Partitions[p.index])
}

// isCatchingUp reports whether the local replica is a learner or lagging.
func (e *Engine) isCatchingUp(assignment *topology.Partition) bool {
	own := assignment.Replica(e.config.NodeID)
	return own != nil && own.CatchingUp()
}
