package replication

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// Primary is this node's role as the primary of a partition, for one epoch.
//
// Suppose the old primary fails with the entries 899 and 900 uncommitted, and this node has both. It appends an empty
// entry 901, the epoch mark. When that is committed and applied, so is all that the node has inherited, and the primary
// is open. Later, a move revokes it. It then takes no new entries, drains, and the epoch ends.
type Primary struct {
	partition *Partition
	epoch     uint64
	// open is true once the epoch mark is applied.
	open bool
	// revoked is true while a move or a split forbids new entries.
	revoked   bool
	revokedAt uptime.Time
	// optionalIndex is the last entry from Listener.PrimaryTransferring, or 0.
	optionalIndex uint64
	// reservedBytes is the sum of the arguments of Reserve.
	reservedBytes int

	followers []*follower
	lag       *lag.Group
	rounds    *rounds.Primary
}

// follower is the primary's record of one follower.
type follower struct {
	progress *replog.Follower
	peer     *peer
	lag      *lag.Follower
	// earlierMatch is what a lagging replica had acknowledged before its removal started a new session, or 0. Only
	// Status uses it. Commits must not rely on an acknowledgement from another session.
	earlierMatch uint64

	snapshot     *OutgoingSnapshot
	nextSnapshot uptime.Time
	copy         *catchup.Copy
}

// acknowledged returns the last index that the follower is known to have stored, for Status.
func (f *follower) acknowledged() uint64 {
	if f.progress.State == replog.NeedsSnapshot {
		return f.progress.Match
	}
	return max(f.progress.Match, f.earlierMatch)
}

// IsOpen reports whether the primary has applied its epoch mark, and with it all entries that it has inherited.
func (pr *Primary) IsOpen() bool { return pr.open }

// IsRevoked reports whether a move or a split forbids new entries.
func (pr *Primary) IsRevoked() bool { return pr.revoked }

// RevokedFor returns for how long IsRevoked has been true, or 0.
func (pr *Primary) RevokedFor() time.Duration {
	if !pr.revoked {
		return 0
	}
	return pr.partition.node.clock.Since(pr.revokedAt)
}

// HasLease reports whether the node holds a lease for this epoch now.
func (pr *Primary) HasLease() bool {
	return pr.partition.node.config.HasLease(pr.partition.index, pr.epoch)
}

// Epoch returns the epoch of the role.
func (pr *Primary) Epoch() uint64 { return pr.epoch }

// Mark returns the index of the epoch mark.
func (pr *Primary) Mark() uint64 { return pr.partition.replica.Mark() }

// InSync returns the number of in-sync replicas, including this one.
func (pr *Primary) InSync() int { return pr.partition.replica.InSync() }

// MinInSync returns the number of in-sync replicas that a write needs.
func (pr *Primary) MinInSync() int { return pr.partition.minInSync() }

func (p *Partition) minInSync() int {
	return p.node.topology.MinInSyncReplicas(p.node.topology.Partitions[p.index])
}

// CanCommit reports whether the primary may append entries, and has the replicas to commit them.
func (pr *Primary) CanCommit() bool {
	return pr.open && !pr.revoked && pr.InSync() >= pr.MinInSync()
}

// CanPropose reports whether the primary may append a small entry for which it has not asked HasRoomFor.
func (pr *Primary) CanPropose() bool { return pr.CanCommit() && pr.partition.node.hasLogRoom() }

// Propose appends an entry, and returns its index. The log takes ownership of data, which format.Builder must have
// encoded. If the role ends before the entry is committed, a successor may commit or discard it. The entry waits in
// memory until the next Partition.ScheduleWork, so that one call can send several.
func (pr *Primary) Propose(data []byte) uint64 {
	p := pr.partition
	index := p.replica.Propose(data).Index
	p.node.lag.ObserveProposal(len(data))
	p.updateUsage()
	return index
}

// FullNode returns a node that must store the partition's entries and has no space for more data, or "".
func (pr *Primary) FullNode() string { return pr.lag.FullNode() }

// IsStuck reports whether entries have been unable to pass the log of a required replica, or this node's storage.
func (pr *Primary) IsStuck() bool {
	return pr.lag.IsBlocked() || pr.partition.node.lag.Disk().IsStorageStuck()
}

// follower returns the record of the follower on a node, or nil.
func (pr *Primary) follower(node string) *follower {
	for _, f := range pr.followers {
		if f.peer.id == node {
			return f
		}
	}
	return nil
}

// updateRole ends or starts this node's role as the primary, if the replica's role has changed.
func (p *Partition) updateRole() {
	n := p.node
	p.Wake() // A role neither starts nor ends during a sleep.
	if primary := p.primary; primary != nil && (!p.replica.IsPrimary() || primary.epoch != p.replica.Epoch()) {
		n.listener.PrimaryGaveUp(p)
		n.listener.PrimaryStopped(p)
		primary.rounds.Remove()
		primary.lag.Remove()
		for _, f := range primary.followers {
			f.copy.Remove()
		}
		p.primary = nil
		p.compare.PrimaryStopped()
	}
	if p.primary == nil && p.replica.IsPrimary() {
		p.primary = &Primary{partition: p, epoch: p.replica.Epoch()}
		p.primary.rounds = n.rounds.AddPrimary(p.index, p.replica)
		p.primary.lag = n.lag.AddGroup(p.index, p.replica, p.primary)
		p.following = following{}
		n.listener.PrimaryStarted(p)
	}
}

// updatePrimary applies a change of the partition's assignment within the epoch.
func (p *Partition) updatePrimary(assignment *topology.Partition) {
	n := p.node
	primary := p.primary
	var followers []*follower
	for i, timing := range primary.lag.SetFollowers() {
		progress := p.replica.Followers()[i]
		f := primary.follower(progress.Node)
		if f == nil || f.progress != progress {
			old := f
			f = &follower{progress: progress, peer: n.peer(progress.Node), lag: timing}
			if old != nil && timing.State() == lag.Lagging {
				f.earlierMatch = old.acknowledged()
			}
			f.copy = f.peer.link.AddCopy(p.tail, progress, timing)
		}
		followers = append(followers, f)
	}
	for _, old := range primary.followers {
		if !slices.Contains(followers, old) {
			old.copy.Remove()
		}
	}
	primary.followers = followers

	revoked := assignment.Serving() != n.config.NodeID
	if revoked && !primary.revoked {
		if last := p.LastIndex(); n.topology.Splitting == nil { // A split keeps the primary.
			n.listener.PrimaryTransferring(p)
			if p.LastIndex() > last {
				primary.optionalIndex = p.LastIndex()
			}
		}
		primary.revokedAt = n.clock.Now()
	}
	primary.revoked = revoked
}

// lastReleased returns the last entry that does not wait for a round.
func (p *Partition) lastReleased() uint64 {
	if p.primary == nil {
		return p.LastIndex()
	}
	return p.primary.rounds.Released()
}

// openIfReady opens a primary that has applied its epoch mark.
func (p *Partition) openIfReady() {
	if p.primary != nil && !p.primary.open && p.applied.Index >= p.replica.Mark() {
		p.primary.open = true
		p.node.effects.StateChanged = true
		p.node.listener.PrimaryOpened(p)
	}
}
