package replication

import (
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// SetTopology applies a topology. The versions must increase, and may have gaps. Every topology must
// include the registration of this process, because older ones describe the roles of an earlier process.
//
// If the number of partitions has changed, the node first splits its replicas. TopologyVersion shows
// when it has finished. An error means that the topology does not fit the local data.
func (n *Node) SetTopology(t *topology.Topology) error {
	next := format.LayoutOf(t)
	if !next.IsValid() {
		return fmt.Errorf("the cluster has %d partitions and only %d buckets: tables need a new cluster",
			next.Partitions, next.Buckets)
	}
	sameBuckets := n.layout.Buckets == next.Buckets && n.layout.InitialPartitions == next.InitialPartitions
	if n.layout.IsValid() && (!sameBuckets || next.Partitions < n.layout.Partitions) {
		return fmt.Errorf("the table data has %d partitions and %d buckets, and the cluster has %d and %d: "+
			"the data belongs to another cluster", n.layout.Partitions, n.layout.Buckets, next.Partitions, next.Buckets)
	}
	if next == n.layout {
		n.applyTopology(t)
		return nil
	}
	n.nextTopology = t
	n.continueLayoutChange()
	return nil
}

// Topology returns the last topology that the node has applied, or nil.
func (n *Node) Topology() *topology.Topology { return n.topology }

// Layout returns the layout of storage. It has no partitions before the first topology of a new node.
func (n *Node) Layout() format.Layout { return n.layout }

// IsSplitting reports whether a later topology waits for a change of the layout.
func (n *Node) IsSplitting() bool { return n.nextTopology != nil }

// TopologyVersion returns the version of the last topology that the node has applied, or 0.
func (n *Node) TopologyVersion() uint64 {
	if n.topology == nil {
		return 0
	}
	return n.topology.Version
}

// PositionsTopology returns the newest topology whose requests Position and Committed can answer, or nil. That is the
// last applied one, unless a split waits for such an answer.
func (n *Node) PositionsTopology() *topology.Topology {
	if n.splitAwaitsReport() {
		return n.nextTopology
	}
	return n.topology
}

// Position returns the end of the local log of a partition. The partition may be the child of a split
// that the node has not applied yet.
func (n *Node) Position(index int) replog.Position {
	p := n.parentOf(index)
	if p == nil || p.state == partitionDropping {
		return replog.Position{}
	}
	return p.Log().At(p.replica.Stored())
}

// Committed returns the last entry of the local log of a partition that is known to be committed. As for
// Position, the partition may be a child.
func (n *Node) Committed(index int) replog.Position {
	p := n.parentOf(index)
	if p == nil || p.state == partitionDropping {
		return replog.Position{}
	}
	return p.Log().At(p.replica.Commit())
}

// Span returns the storage keys of a partition, or false if the node has no replica of it.
func (n *Node) Span(index int) (kv.Span, bool) {
	if n.partition(index) == nil {
		return kv.Span{}, false
	}
	return n.layout.Span(index), true
}

// continueLayoutChange advances the split that nextTopology requires, if there is one.
//
// Suppose 16 partitions become 32, and the log of partition 3 ends at entry 900. The split moves no data (see
// format.Layout), but the partitions 3 and 19 must each continue with their own entry 901. All replicas must divide the
// log at that same entry, although they learn of the split at different times:
//
//  1. The cluster revokes all primaries. It commits the split only when every replica is in-sync or lagging, and every
//     primary has drained; see fsm.Split and Drained. The replicas of a partition then have the same log, and all of it
//     is committed.
//  2. The node suspends its replicas and applies their whole logs. IsSplitting is true, so it serves no requests.
//  3. One durable batch stores the new layout, and the parent's AppliedState for each child.
//  4. finishLayoutChange creates the children and applies the topology, which starts a new epoch in each.
//
// Invariants:
//
//   - Storage has either the old layout, or the new one with all children. A restart continues from either.
//   - A replica accepts no entry of a child before step 4, because the split changes all sessions.
//
// A failover during step 1 aborts the split, and no node sees the new layout. A later one is an ordinary failover of
// the children. A replica that was removed before the split may apply uncommitted entries in step 2. If the node gets
// that partition again, the primary does not have those entries and sends a snapshot. Nor can the replica win an
// election against an in-sync one, which has an entry of a later epoch. Only the report of a replica that
// has missed an election is compared with an earlier position, so it comes first; see splitAwaitsReport.
func (n *Node) continueLayoutChange() {
	if n.splitAwaitsReport() {
		for _, p := range n.partitions {
			if p != nil && p.state == partitionActive {
				p.suspend()
			}
		}
		n.effects.StateChanged = true
		return
	}
	writing := n.storage.layoutBatch != nil || (n.storage.inFlight != nil && n.storage.inFlight.Flush)
	if n.nextTopology == nil || writing || n.repairs.IsPatching() {
		return
	}
	ready := true
	for _, p := range n.partitions {
		if p == nil {
			continue
		}
		if p.state == partitionActive {
			p.suspend()
			p.replica.CommitAll()
			p.ScheduleWork()
		}
		ready = ready && p.state == partitionActive && p.applied.Index == p.LastIndex()
	}
	if !ready {
		return
	}

	batch := &StorageBatch{Flush: true, layout: format.LayoutOf(n.nextTopology)}
	for child := range batch.layout.Partitions {
		if parent := n.parentOf(child); parent != nil {
			batch.applies = append(batch.applies, apply{index: child, state: parent.applied})
		}
	}
	n.storage.layoutBatch = batch
	n.effects.StorageReady = true
}

// splitAwaitsReport reports whether the cluster must learn the position of a replica before the node may split it.
//
// Suppose that a primary fails with a write in flight, and misses both an election and a split. Its own split would
// commit that write, also on disk, and the cluster would conclude that the election has lost it.
func (n *Node) splitAwaitsReport() bool {
	isAbsentee := func(p *topology.Partition) bool { return p.Absentee(n.config.NodeID) != nil }
	return n.nextTopology != nil && slices.ContainsFunc(n.nextTopology.Partitions, isAbsentee)
}

// parentOf returns the local replica that holds the keys of a partition of a later layout, or nil.
func (n *Node) parentOf(child int) *Partition {
	if n.layout.Partitions == 0 {
		return nil
	}
	return n.partitions[child%n.layout.Partitions]
}

// finishLayoutChange creates the children, after the new layout has become durable. They inherit the
// parent's entries in memory, so that watches and retries continue across the split.
func (n *Node) finishLayoutChange(next format.Layout) {
	n.partitions = append(n.partitions, make([]*Partition, next.Partitions-n.layout.Partitions)...)
	for child := n.layout.Partitions; child < next.Partitions; child++ {
		if parent := n.parentOf(child); parent != nil {
			n.listener.DataReplaced(parent)
			p := n.addPartition(child, replog.New(parent.Log().Clone(), parent.applied.Index), parent.applied)
			n.listener.ReplicaAdded(p, parent)
			p.ScheduleWork()
		}
	}
	n.listener.LogsResized()
	n.layout = next
	if format.LayoutOf(n.nextTopology) != next {
		n.continueLayoutChange() // The cluster has split again in the meantime.
		return
	}
	t := n.nextTopology
	n.nextTopology = nil
	n.applyTopology(t)
}

// suspend makes a replica ignore all messages until the next applyAssignment.
func (p *Partition) suspend() {
	p.replica.SetView(replog.View{})
	p.following = following{}
	p.updateRole()
}

func (n *Node) applyTopology(t *topology.Topology) {
	n.WakeAll()
	previous := n.topology
	n.topology = t
	n.effects.StateChanged = true
	n.updatePeers()

	// Successive topologies share what has not changed.
	allChanged := previous == nil || len(previous.Partitions) != len(t.Partitions) ||
		!slices.Equal(previous.Nodes, t.Nodes) || previous.EventualMinInSync() != t.EventualMinInSync()
	for index, assignment := range t.Partitions {
		if !allChanged && previous.Partitions[index] == assignment {
			continue
		}
		n.rememberConfirmed(previous, index)
		n.applyAssignment(index)
		n.reportUncleanFailover(previous, index)
		if p := n.partitions[index]; p != nil {
			p.repair.VerifyBeforeDiscard(previous)
		}
	}
	if previous == nil {
		n.repairs.VerifyMarkedReplicas()
	}
	n.listener.TopologyApplied()
}

// session returns the session in which a replica follows the log. An eviction changes it, so that commits stop waiting
// for the replica. A split changes it too, so that a follower ignores the entries of the children until it has split
// its own replica.
func (n *Node) session(r *topology.Replica) uint64 {
	return max(r.LogSession(), n.topology.SplitAt, 1)
}

// applyAssignment creates, updates or drops the local replica of a partition, as the topology says.
// If the replica is busy, the end of that work calls applyAssignment again.
func (n *Node) applyAssignment(index int) {
	p := n.partitions[index]
	if n.topology == nil || n.nextTopology != nil || (p != nil && p.state != partitionActive) {
		return
	}
	assignment := n.topology.Partitions[index]
	if assignment.Absentee(n.config.NodeID) != nil {
		// The cluster must see the replica's position before anything replaces or deletes it.
		if p != nil {
			p.suspend()
		}
		return
	}
	own := assignment.Replica(n.config.NodeID)
	if own == nil {
		switch {
		case p == nil:
		case n.topology.Active(n.config.NodeID):
			p.startDrop()
		default:
			// The replica may be the last copy by now. This node learns that when it registers again.
			p.suspend()
		}
		return
	}
	if p == nil {
		p = n.addEmptyPartition(index)
	}

	view := replog.View{
		Epoch:     assignment.Epoch,
		Primary:   assignment.Primary == n.config.NodeID,
		Session:   n.session(own),
		MinInSync: n.topology.MinInSyncReplicas(assignment),
	}
	if assignment.Primary == "" {
		view.Epoch++ // The failed primary may still run. It must not change a position that an election compares.
	}
	if own.State == topology.ReplicaLearner && n.config.MayCopy != nil && !n.config.MayCopy(index, own.Session) {
		view.Session = 0 // The replica accepts no entries.
	}
	for i := range assignment.Replicas {
		r := &assignment.Replicas[i]
		inSync := r.State == topology.ReplicaInSync
		if r != own && (inSync || (r.CatchingUp() && n.topology.Active(r.Node))) {
			view.Members = append(view.Members, replog.Member{Node: r.Node, Session: n.session(r), InSync: inSync})
		}
	}
	if p.primary != nil && assignment.Serving() != n.config.NodeID && assignment.InSync() < view.MinInSync {
		// A revoked primary must drain, because its move keeps the partition from getting another replica.
		// It commits its entries without acknowledging them, as the next epoch mark would.
		n.listener.PrimaryGaveUp(p)
		view.MinInSync = 1
	}
	newSession := view.Session != p.replica.Session()
	p.replica.SetView(view)
	p.updateRole()
	if p.primary != nil {
		p.updatePrimary(assignment)
	} else if newSession {
		// The replica may have ignored messages that arrived before this topology.
		p.following = following{}
		p.requestProbe(assignment.Primary)
	}
	p.ScheduleWork()
}

// CopyAllowed reports that Config.MayCopy has become true for a partition.
func (n *Node) CopyAllowed(index int) {
	if n.partition(index) != nil {
		n.applyAssignment(index)
	}
}

// rememberConfirmed records what the in-sync replicas of the previous topology are known to have stored.
func (n *Node) rememberConfirmed(previous *topology.Topology, index int) {
	p := n.partitions[index]
	if p == nil || previous == nil || len(previous.Partitions) != len(n.partitions) {
		return
	}
	before, after := previous.Partitions[index], n.topology.Partitions[index]
	committed := p.Log().At(p.replica.Commit())
	// A later primary also commits entries of this epoch, which their author may never have stored.
	isOfThisEpoch := committed.Epoch == before.Epoch && p.replica.Epoch() == before.Epoch
	for _, r := range before.Replicas {
		now := after.Replica(r.Node)
		// The target of a move starts empty. This node may have skipped the topology that removed its earlier replica.
		isNew := after.Move != nil && after.Move.To == r.Node && !after.Move.RoleOnly
		if now == nil || isNew || after.Losses != before.Losses {
			delete(p.confirmed, r.Node)
			continue
		}
		// A follower does not know which other followers a commit has waited for.
		hasCommitted := isOfThisEpoch && (p.primary != nil || r.Node == before.Primary)
		if hasCommitted && r.State == topology.ReplicaInSync && (now.CatchingUp() || now.NeedsCopy()) {
			if p.confirmed == nil {
				p.confirmed = make(map[string]replog.Position)
			}
			p.confirmed[r.Node] = committed
		}
	}
}

// reportUncleanFailover emits a notice if this node has become the primary and its predecessor may not
// have drained. Writes that only the predecessor had acknowledged are then lost.
func (n *Node) reportUncleanFailover(previous *topology.Topology, index int) {
	after := n.topology.Partitions[index]
	if after.Primary != n.config.NodeID {
		return
	}
	if previous == nil {
		if firstEpoch := max(n.topology.Offsets.Epoch, 1); after.Epoch > firstEpoch {
			n.notify(Notice{Kind: NoticeUncleanFailover, Partition: index})
		}
		return
	}
	before := previous.Partitions[index%len(previous.Partitions)]
	if before.Epoch == after.Epoch || before.Epoch == 0 {
		return
	}
	// With more than one new epoch, this node has not seen all the primaries in between.
	old, current := previous.Node(before.Primary), n.topology.Node(before.Primary)
	stayedUp := old != nil && current != nil && old.StateIndex == current.StateIndex
	// A move that the previous topology does not show has started later.
	earliestStart := previous.Version
	if before.Move != nil {
		earliestStart = before.Move.Session
	}
	drained := stayedUp && (before.Primary == n.config.NodeID || !mayHaveSkippedDrain(current, earliestStart))
	// A restore skips epochs without another primary.
	restored := after.Epoch == n.topology.Offsets.Epoch && before.Primary == n.config.NodeID
	if !drained || (after.Epoch > before.Epoch+1 && !restored) {
		n.notify(Notice{Kind: NoticeUncleanFailover, Partition: index, Node: before.Primary})
	}
}

// drainTimeout is how long an unfit primary waits for its writes in flight before it transfers its role.
const drainTimeout = 200 * time.Millisecond

// mayHaveSkippedDrain reports whether the node was unfit in any topology from version on. A node can stop
// draining, and then recover before its transfer commits. Its successor may see none of the topologies in between.
func mayHaveSkippedDrain(n *topology.Node, version uint64) bool {
	return n.Suspension.IsUnfit() || n.RecoveredIndex > version
}

// IsOpen reports whether this node is the primary of a partition, and has applied all entries that it has inherited.
// Effects.StateChanged announces when it becomes true.
func (n *Node) IsOpen(index int) bool {
	p := n.partition(index)
	return p != nil && p.primary != nil && p.primary.open
}

// Drained reports whether this node, whose primary role a move has revoked, may complete the move.
// Call it only after the node has applied the topology that revoked the role.
func (n *Node) Drained(index int) bool {
	p := n.partition(index)
	if p == nil || p.primary == nil || !p.primary.revoked {
		return false
	}
	if p.applied.Index == p.LastIndex() {
		// Commits do not wait for a lagging replica, but it must split its log at the same entry as the others.
		lacksEntries := func(f *follower) bool { return f.progress.Match < p.LastIndex() }
		return n.topology.Splitting == nil || !slices.ContainsFunc(p.primary.followers, lacksEntries)
	}
	// A transfer with entries in flight is as safe as a failover. A split is not.
	if n.topology.Splitting != nil {
		return false
	}
	isRestOptional := p.applied.Index+1 == p.LastIndex() && p.primary.optionalIndex == p.LastIndex()
	timedOut := n.clock.Since(p.primary.revokedAt) >= drainTimeout
	return isRestOptional || (timedOut && n.topology.Node(n.config.NodeID).Suspension.IsUnfit())
}
