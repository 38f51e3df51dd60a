package replication

// NoticeKind identifies an event that operators should know about.
type NoticeKind uint8

const (
	// NoticeEvicted means that Node has left the in-sync set of Partition, because it is slow or does not respond.
	NoticeEvicted NoticeKind = iota + 1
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
}

func (n *Node) notify(notice Notice) { n.effects.Notices = append(n.effects.Notices, notice) }
