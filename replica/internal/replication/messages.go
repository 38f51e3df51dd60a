package replication

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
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
	messagePacedAck                // replog.Ack, from a node whose storage slows writes down on purpose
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
	// copyBytes limits the size of such a packet; see LimitCopyPackets.
	copyBytes int
	// notified is true from the node's appearance in Effects.Peers until pending is empty.
	notified bool
}

// peer returns the record of a node, and creates it if necessary.
func (n *Node) peer(id string) *peer {
	if n.peers[id] == nil {
		n.peers[id] = &peer{id: id, link: n.copies.Link(id), copyBytes: n.config.QuantumBytes()}
		n.peerOrder = append(n.peerOrder, id)
	}
	return n.peers[id]
}

// updatePeers passes the topology to the components, and forgets nodes that have left.
func (n *Node) updatePeers() {
	n.lag.SetTopology(n.topology)
	n.copies.SetTopology(n.topology, n.config.NodeID)
	n.owners = max(1, countOwners(n.topology))
	n.rounds.SetFullyReplicated(n.owners <= n.topology.Config.ReplicationFactor)
	n.peerOrder = slices.DeleteFunc(n.peerOrder, func(id string) bool {
		hasLeft := n.topology.Node(id) == nil
		if hasLeft {
			delete(n.peers, id)
			n.rounds.Forget(id)
		}
		return hasLeft
	})
	for _, other := range n.topology.Nodes {
		n.peer(other.ID)
	}
}

// countOwners returns the number of nodes that hold replicas or may get some, whether they are active or down. It takes
// O(nodes + partitions) time.
func countOwners(t *topology.Topology) int { return len(t.Nodes) - len(t.DatalessNodes()) }

func (n *Node) wakePeer(peer *peer) {
	if !peer.notified {
		peer.notified = true
		n.effects.Peers = append(n.effects.Peers, peer.id)
	}
}

// wakePeers sends the commit indexes that no other message has carried.
func (n *Node) wakePeers() {
	for _, id := range n.peerOrder {
		if peer := n.peers[id]; peer.pending.Len() > 0 || len(peer.repairMessages) > 0 || peer.link.HasPiece() {
			n.wakePeer(peer)
		}
	}
}

// following is the state of a replica that is not the primary.
type following struct {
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

func (p *Partition) hasAck() bool {
	f := &p.following
	return f.primary != "" && (f.ackDue || p.replica.Ack().Match > f.acknowledged)
}

func (p *Partition) scheduleAck() {
	if p.hasAck() && !p.delaysAck() {
		p.scheduleMessage(p.following.primary)
	}
}

// requestProbe asks a primary to find out where this replica's log ends.
func (p *Partition) requestProbe(node string) {
	if node != "" && node != p.node.config.NodeID {
		p.following.probeFrom = node
		p.scheduleMessage(node)
	}
}

func (p *Partition) scheduleMessage(node string) {
	peer := p.node.peer(node)
	peer.pending.Push(p.index)
	p.node.wakePeer(peer)
}

// SendLimit returns the last index that the primary may send to a follower, or for nil to its own log.
//
// Two followers may each be full of uncommitted entries that the other has no room for. With a MinInSyncReplicas of
// at most 2, evicting one of them ends that deadlock. Otherwise the primaries prevent it by resource ordering: a node
// that has proposed more than its share of every log sends an entry to one follower after the other, by node ID.
// The full follower with the highest ID then holds an entry that waits only for nodes with room.
func (pr *Primary) SendLimit(f *replog.Follower) uint64 {
	p, n := pr.partition, pr.partition.node
	limit := p.lastReleased()
	if f == nil || n.topology.EventualMinInSync() <= 2 || n.usage.proposed <= n.config.maxUnorderedBytes(n.owners) {
		return limit
	}
	for _, other := range pr.followers {
		if other.progress.Required && other.peer.id < f.Node {
			limit = min(limit, other.progress.Match)
		}
	}
	return max(limit, p.replica.Commit())
}

func (p *Partition) scheduleAppend(f *follower) {
	f.copy.Schedule()
	f.copy.MeasureSize(p.node.layout)
	switch {
	case f.lag.IsOutOfSpace():
	case p.replica.HasEntriesFor(f.progress, p.primary.SendLimit(f.progress), f.copy.Window()):
		f.peer.pending.Push(p.index)
		p.node.wakePeer(f.peer)
	case p.replica.HasCommitFor(f.progress):
		f.peer.pending.Push(p.index) // The next packet or tick carries it.
	case f.progress.State == replog.NeedsSnapshot:
		p.startSnapshot(f)
	}
}

// AppendMessages appends the next packet for a node to b, or nothing if there are no messages.
// After the node has appeared in Effects.Peers, call it until it appends nothing. The packets must
// arrive in order. Call PeerReset if some may have been lost.
func (n *Node) AppendMessages(node string, b []byte) []byte {
	peer := n.peers[node]
	if peer == nil {
		return b
	}
	peer.sentCopyLast = false
	start := len(b)
	b = append(b, format.Version)
	b = peer.appendRepairMessage(b)
	for peer.pending.Len() > 0 && len(b)-start <= n.packetLimit(peer, peer.sentCopyLast) {
		p := n.partition(peer.pending.Pop())
		if p == nil {
			continue
		}
		for _, message := range p.compare.TakeMessages(node) {
			b = message.AppendTo(appendMessageHeader(b, p, messageCompare))
		}
		if p.primary != nil {
			b = n.appendPrimaryMessage(b, p, peer)
		} else {
			b = n.appendFollowerMessages(b, p, node)
		}
	}
	if len(b)-start <= n.packetLimit(peer, peer.sentCopyLast) {
		b = n.appendCatchUpMessage(b, peer)
	}
	if len(b) == start+1 {
		peer.notified = false
		return b[:start]
	}
	return b
}

// LimitCopyPackets limits the packets for a node that have entries for a learner. The default and the maximum are
// Config.QuantumBytes. A packet always has room for one entry.
//
// The messages of all other partitions wait behind such a packet. On a link of 100 KB/s, one of 512 KB would hold
// them back for 5 s, and their primaries would remove followers that writes need.
func (n *Node) LimitCopyPackets(node string, bytes int) {
	if peer := n.peers[node]; peer != nil {
		peer.copyBytes = min(bytes, n.config.QuantumBytes())
	}
}

// packetLimit returns the size at which a packet for the peer is full.
func (n *Node) packetLimit(peer *peer, hasCopy bool) int {
	if hasCopy {
		return peer.copyBytes
	}
	return n.config.QuantumBytes()
}

// SentCopy reports whether the last packet for a node has entries for a learner. The driver should pace such a packet.
func (n *Node) SentCopy(node string) bool {
	peer := n.peers[node]
	return peer != nil && peer.sentCopyLast
}

func appendMessageHeader(b []byte, p *Partition, kind byte) []byte {
	return append(wire.AppendInt(b, p.index), kind)
}

func (n *Node) appendPrimaryMessage(b []byte, p *Partition, peer *peer) []byte {
	f := p.primary.follower(peer.id)
	if f == nil || f.lag.IsOutOfSpace() {
		return b
	}
	through, window := p.primary.SendLimit(f.progress), f.copy.Window()
	maxBytes := min(window, n.packetLimit(peer, !f.progress.InSync))
	message, ok := p.replica.NextAppend(f.progress, through, window, maxBytes)
	if !ok {
		return b
	}
	if !f.progress.InSync && len(message.Entries) > 0 {
		peer.sentCopyLast = true
	}
	if p.replica.HasEntriesFor(f.progress, through, window) {
		peer.pending.Push(p.index)
	}
	return message.AppendTo(appendMessageHeader(b, p, messageAppend))
}

func (n *Node) appendFollowerMessages(b []byte, p *Partition, node string) []byte {
	f := &p.following
	if f.primary == node && p.hasAck() {
		ack := p.replica.Ack()
		ack.Rejection = f.rejection
		f.acknowledged = ack.Match
		f.ackDue = false
		f.rejection = nil
		if p.isBlockedCatchUp() || p.repair.HasUnreportedDamage() {
			ack.Match = 0 // The primary keeps probing until it learns the real index.
		}
		kind := byte(messageAck)
		if n.lag.Disk().IsPacing() {
			kind = messagePacedAck
		}
		b = ack.AppendTo(appendMessageHeader(b, p, kind))
	}
	if f.probeFrom == node {
		f.probeFrom = ""
		b = appendMessageHeader(b, p, messageProbeRequest)
	}
	return b
}

// Receive handles a packet that another node's AppendMessages has produced. It does not keep packet.
// The error is version.ErrIncompatible or wire.ErrMalformed; the driver should then close the connection.
func (n *Node) Receive(node string, packet []byte) error {
	d := wire.NewDecoder(packet)
	if err := format.CheckVersion(&d); err != nil {
		return err
	}
	for d.More() {
		p := n.partition(d.Int())
		var message replog.Append
		var ack replog.Ack
		var comparison compare.Message
		var wanted format.SpanSet
		var piece *repair.Piece
		kind := d.Byte()
		switch kind {
		case messageAppend:
			message = replog.DecodeAppend(&d)
		case messageAck, messagePacedAck:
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
			p.handleAppend(node, &message)
		case messageAck, messagePacedAck:
			p.handleAck(node, &ack, kind == messagePacedAck)
		case messageCompare:
			p.compare.Handle(node, comparison)
		case messageCopyRequest:
			p.repair.HandleRequest(node, wanted)
		case messageCopy:
			p.repair.HandlePiece(node, piece)
		case messageProbeRequest:
			p.probe(node)
		}
		p.ScheduleWork()
	}
	return d.Err()
}

func (p *Partition) handleAppend(node string, message *replog.Append) {
	n := p.node
	if !p.replica.IsCurrent(message) {
		return
	}
	f := &p.following
	if f.primary != node || message.Epoch > p.replica.Epoch() {
		*f = following{primary: node}
	}
	if p.repair.PrecedesDiscard(p.applied.Position) {
		p.requestSnapshot(message)
		return
	}
	if !n.hasLogRoom() {
		// Backpressure. The rest of the message may commit or truncate entries, which makes room.
		// A test entry is empty like an epoch mark, but waits like a write, because test entries keep coming.
		epoch := message.Prev.Epoch
		needsRoom := func(entry replog.Entry) bool {
			isMark := len(entry.Data) == 0 && entry.Epoch != epoch
			epoch = entry.Epoch
			if isMark { // It must pass if a commit waits for it, or if it truncates the log.
				return entry.Index <= message.Commit && entry.Index > p.LastIndex()
			}
			return !p.Log().Has(entry.Position)
		}
		if i := slices.IndexFunc(message.Entries, needsRoom); i >= 0 {
			message.Entries = message.Entries[:i]
			f.starved = true
			n.starved.Push(p.index)
		}
	}
	if len(message.Entries) > 0 {
		n.rounds.ObserveEntries(node)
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
func (n *Node) resumeStarved() {
	for n.starved.Len() > 0 && n.hasLogRoom() {
		if p := n.partition(n.starved.Pop()); p != nil && p.following.starved {
			p.following.starved = false
			p.requestProbe(p.following.primary)
		}
	}
}

func (p *Partition) handleAck(node string, ack *replog.Ack, isPaced bool) {
	n := p.node
	if p.primary == nil {
		return
	}
	f := p.primary.follower(node)
	if f == nil || !p.replica.HandleAck(f.progress, ack) {
		return
	}
	if isPaced {
		f.lag.ObservePacing()
	}
	confirmed, known := p.confirmed[node]
	if !known || (ack.Rejection == nil && ack.Match < confirmed.Index) {
		return
	}
	delete(p.confirmed, node)
	lossExpected := n.topology.Node(node).Storage == topology.StorageVolatile ||
		n.topology.Partitions[p.index].Replica(node).Rebuilding()
	if ack.Rejection != nil && ack.Rejection.Last.Compare(confirmed) < 0 && !lossExpected {
		lost := confirmed.Index - min(ack.Rejection.Last.Index, confirmed.Index)
		n.notify(Notice{Kind: NoticeLostEntries, Partition: p.index, Node: node, Entries: lost})
	}
}

// probe makes the primary find out where the log of its follower on the node ends.
func (p *Partition) probe(node string) {
	if p.primary == nil {
		return
	}
	if f := p.primary.follower(node); f != nil && f.progress.State == replog.Replicating {
		p.replica.Probe(f.progress)
	}
}

// PeerReset reports that packets to or from a node may have been lost. Call it whenever a new
// connection to or from the node is established.
func (n *Node) PeerReset(node string) {
	if peer := n.peers[node]; peer != nil {
		peer.notified = false
	}
	for _, p := range n.partitions {
		if p == nil {
			continue
		}
		p.probe(node)
		if p.following.primary == node {
			p.requestProbe(node)
		}
		p.ScheduleWork()
	}
}

// isBlockedCatchUp reports whether the local replica is catching up on a node whose log does not finish a write.
// Such a replica responds to probes, but reports no progress. It has the whole log of an idle partition without
// writing anything, so a primary that needs a replica would promote it, and the next write would block.
// The primary cannot use the node's impairment instead, because that outlasts the fault by seconds.
func (p *Partition) isBlockedCatchUp() bool {
	n := p.node
	return n.lag.Disk().IsLogBlocked() && n.isCatchingUp(n.topology.Partitions[p.index])
}

// isCatchingUp reports whether the local replica is a learner or lagging.
func (n *Node) isCatchingUp(assignment *topology.Partition) bool {
	own := assignment.Replica(n.config.NodeID)
	return own != nil && own.CatchingUp()
}
