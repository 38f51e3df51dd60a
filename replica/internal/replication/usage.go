package replication

// Backpressure
//
// An entry stays in memory until it is applied, and a log rotation must fit all such entries in one segment. The node
// therefore limits the unapplied bytes at three levels. With the default segment of 32 MiB, they are:
//
//	maxPartitionBytes    1 MiB   one partition, so that a busy or stalled one leaves room for the others
//	maxProposedBytes     4 MiB   all primaries of the node, so that they leave room for its followers
//	maxUnappliedBytes   16 MiB   all replicas of the node
//
// Without the second limit, nodes whose logs are full of their own entries would wait for each other forever.
//
// A primary asks HasRoomFor before it takes a write, and hears Listener.RoomFreed when storage has made progress.
// A follower drops the entries that it has no room for, and resumeStarved requests them again. Its primary cannot
// commit them until then, so the backpressure reaches the writers.
//
// The node tests a limit before it adds the bytes, so one write may cross it; Config.SegmentBytes allows for that.

// usage counts the bytes of log entries in memory.
type usage struct {
	// retained are applied entries. unapplied are the other entries and the admitted writes.
	retained, unapplied int
	// proposed is the part of unapplied that belongs to primaries with enough in-sync replicas.
	// Invariant: proposed <= unapplied.
	proposed int
}

// HasRoomFor reports whether the partition may admit a write of the given size. A small write to a partition
// that uses little of the log has a higher limit, so that large writes elsewhere do not delay it.
func (pr *Primary) HasRoomFor(size int) bool {
	p, n := pr.partition, pr.partition.node
	used := p.usage.unapplied
	nodeLimit := n.config.maxProposedBytes()
	if n.topology.EventualMinInSync() > 2 {
		// SendLimit does not order the entries of a partition that is below the minimum, so those of all
		// primaries must fit in each log together.
		nodeLimit = min(nodeLimit, n.config.maxUnappliedBytes()/(3*n.owners))
	}
	if used+size < n.config.QuantumBytes()/8 {
		nodeLimit *= 2
	}
	return n.hasLogRoom() && n.usage.proposed < nodeLimit && used < n.config.maxPartitionBytes()
}

// Reserve counts more bytes as unapplied, for a write that has found room and has no entry yet. Concurrent writes then
// cannot claim the same room. The caller returns the bytes with a negative argument.
func (pr *Primary) Reserve(bytes int) {
	pr.reservedBytes += bytes
	pr.partition.updateUsage()
}

// updateUsage updates the node's usage with that of the partition.
func (p *Partition) updateUsage() {
	log := p.Log()
	next := usage{
		retained:  log.Bytes(log.Base().Index, p.applied.Index),
		unapplied: log.Bytes(p.applied.Index, log.Last().Index),
	}
	if p.primary != nil {
		next.unapplied += p.primary.reservedBytes
		// A partition that lacks replicas keeps its entries for long, and must not block the others.
		if p.replica.InSync() >= p.minInSync() {
			next.proposed = next.unapplied
		}
	}
	p.setUsage(next)
}

func (p *Partition) setUsage(next usage) {
	n := p.node
	n.usage.retained += next.retained - p.usage.retained
	n.usage.unapplied += next.unapplied - p.usage.unapplied
	n.usage.proposed += next.proposed - p.usage.proposed
	p.usage = next
}

// hasLogRoom reports whether the node may add entries to its logs.
func (n *Node) hasLogRoom() bool { return n.usage.unapplied < n.config.maxUnappliedBytes() }
