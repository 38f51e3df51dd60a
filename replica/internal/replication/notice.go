package replication

import "time"

// NoticeKind identifies an event that operators should know about.
type NoticeKind uint8

const (
	// NoticeProbation means that Node is slow or does not respond. It leaves the in-sync sets in which it
	// delays commits, for at least Duration. Partition is the one that detected it.
	NoticeProbation NoticeKind = iota + 1
	// NoticeLostEntries means that Node has returned without Entries entries that it had acknowledged.
	NoticeLostEntries
	// NoticeUncleanFailover means that this node has become the primary, and that its predecessor Node,
	// which may be unknown, may not have drained. Writes that only the primary had acknowledged may be lost.
	NoticeUncleanFailover
)

// Notice is an event for the log and the metrics.
type Notice struct {
	Kind      NoticeKind
	Partition int
	Node      string
	Entries   uint64
	Duration  time.Duration
}

func (n *Node) notify(notice Notice) { n.effects.Notices = append(n.effects.Notices, notice) }
