package replication

import (
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// repairLogBytes is how much trimLogs may keep beyond its budget for all running repairs. Without it, a busy
// partition could trim the entries that each piece needs before the piece arrives.
func (c *Config) repairLogBytes() int { return max(c.RetainBytes/2, c.maxProposedBytes()) }

// Repairs returns the node's record of damage. The driver reports damage to it, and commits its Reports.
func (n *Node) Repairs() *repair.Repairer { return n.repairs }

// PatchDone reports the outcome of Effects.Patch. If the patch is not installed, its span must be unchanged.
func (n *Node) PatchDone(installed bool) {
	if index, ok := n.repairs.PatchDone(installed).Partition(); ok {
		p := n.partitions[index]
		n.listener.DataReplaced(p)
		p.finishApplying()
		p.ScheduleWork()
	}
	n.resumeWaitingWork()
	n.repairs.Continue()
}

// Compare starts a comparison of replicas, which then appears in Effects.Compared exactly once.
func (n *Node) Compare(c *compare.Comparison) {
	if p := n.partition(c.Partition); p == nil {
		n.comparer.Start(nil, c)
	} else if n.comparer.Start(p.compare, c) {
		p.ScheduleWork()
	}
}

// ChecksumDone reports that the Run of an element of Effects.Checksums has returned, with or without an error.
func (n *Node) ChecksumDone(c *compare.Checksum) {
	if p := n.partition(c.Partition()); p != nil {
		p.compare.ChecksumDone(c)
	}
}

// repairMessage is an encoded message that waits for the next packet to a peer.
type repairMessage struct {
	partition int
	kind      byte
	body      []byte
}

// sendRepairMessage queues a message. It replaces an unsent one of the same kind and partition.
func (n *Node) sendRepairMessage(node string, message repairMessage) {
	peer := n.peer(node)
	peer.repairMessages = slices.DeleteFunc(peer.repairMessages, func(old repairMessage) bool {
		return old.partition == message.partition && old.kind == message.kind
	})
	peer.repairMessages = append(peer.repairMessages, message)
	n.wakePeer(peer)
}

// appendRepairMessage appends the oldest queued message to b. A piece can fill a packet, so it alternates with the
// entries that commits wait for.
func (peer *peer) appendRepairMessage(b []byte) []byte {
	yields := peer.sentRepairLast && peer.pending.Len() > 0
	peer.sentRepairLast = len(peer.repairMessages) > 0 && !yields
	if !peer.sentRepairLast {
		return b
	}
	message := peer.repairMessages[0]
	peer.repairMessages = slices.Delete(peer.repairMessages, 0, 1)
	b = append(wire.AppendInt(b, message.partition), message.kind)
	return append(b, message.body...)
}

// requestSnapshot rejects an Append with a committed position that no log has.
func (p *Partition) requestSnapshot(message *replog.Append) {
	p.following.ackDue = true
	p.following.rejection = &replog.Rejection{
		Round: message.Round, PrevIndex: message.Prev.Index,
		Committed: replog.Position{Index: math.MaxUint64}, Last: p.Log().Last(),
	}
}
