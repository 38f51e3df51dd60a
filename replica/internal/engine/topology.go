package engine

import (
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/ring"
)

// SetTopology applies a topology. The versions must increase, and may have gaps. Every topology must
// include the registration of this process, because older ones describe the roles of an earlier process.
//
// If the number of partitions has changed, the engine first splits its replicas. TopologyVersion shows
// when it has finished. An error means that the topology does not fit the local data.
func (e *Engine) SetTopology(t *topology.Topology) error {
	hash, err := ring.ParseHash(t.Hash)
	if err != nil {
		return err
	}
	next := format.LayoutOf(t)
	if !next.IsValid() {
		return fmt.Errorf("the cluster has %d partitions and only %d buckets: tables need a new cluster",
			next.Partitions, next.Buckets)
	}
	sameBuckets := e.layout.Buckets == next.Buckets && e.layout.InitialPartitions == next.InitialPartitions
	if e.layout.IsValid() && (!sameBuckets || next.Partitions < e.layout.Partitions) {
		return fmt.Errorf("the table data has %d partitions and %d buckets, and the cluster has %d and %d: "+
			"the data belongs to another cluster", e.layout.Partitions, e.layout.Buckets, next.Partitions, next.Buckets)
	}
	e.hash = hash
	if next == e.layout {
		e.applyTopology(t)
		return nil
	}
	e.nextTopology = t
	e.continueLayoutChange()
	return nil
}

// Topology returns the last topology that the node has applied, or nil.
func (e *Engine) Topology() *topology.Topology { return e.topology }

// Layout returns the layout of storage. It has no partitions before the first topology of a new node.
func (e *Engine) Layout() format.Layout { return e.layout }

// IsSplitting reports whether a later topology waits for a change of the layout.
func (e *Engine) IsSplitting() bool { return e.nextTopology != nil }

// TopologyVersion returns the version of the last topology that the engine has applied, or 0.
func (e *Engine) TopologyVersion() uint64 {
	if e.topology == nil {
		return 0
	}
	return e.topology.Version
}

// Position returns the end of the local log of a partition. The partition may be the child of a split
// that the engine has not applied yet.
func (e *Engine) Position(index int) replog.Position {
	if len(e.partitions) == 0 {
		return replog.Position{}
	}
	p := e.partitions[index%len(e.partitions)]
	if p == nil || p.state == partitionDropping {
		return replog.Position{}
	}
	return p.Log().At(p.replica.Stored())
}

// Committed returns the last entry of the local log of a partition that is known to be committed.
func (e *Engine) Committed(index int) replog.Position {
	p := e.partition(index)
	if p == nil || p.state == partitionDropping {
		return replog.Position{}
	}
	return p.Log().At(p.replica.Commit())
}

// Span returns the storage keys of a partition, or false if the node has no replica of it.
func (e *Engine) Span(index int) (kv.Span, bool) {
	if e.partition(index) == nil {
		return kv.Span{}, false
	}
	return e.layout.Span(index), true
}

// continueLayoutChange advances the split that nextTopology requires, if there is one.
//
// A split moves no data (see layout), but it turns one log into two. All replicas must do so at the same entry,
// although they learn of the split at different times:
//
//  1. The cluster revokes all primaries. It commits the split only when every replica is in-sync or lagging, and every
//     primary has drained; see fsm.Split and Drained. The replicas of a partition then have the same log, and all of it
//     is committed.
//  2. The engine suspends its replicas and applies their whole logs. Submit redirects all new requests.
//  3. One durable batch stores the new layout, and the parent's AppliedState for each child.
//  4. finishLayoutChange creates the children and applies the topology, which starts a new epoch in each.
//
// Invariants:
//
//   - Storage has either the old layout, or the new one with all children. A restart continues from either.
//   - A replica accepts no entry of a child before step 4, because the split changes all sessions.
//
// A failover during step 1 aborts the split, and no engine sees the new layout. A later one is an ordinary failover of
// the children. A replica that was removed before the split may apply uncommitted entries in step 2. If the node gets
// that partition again, the primary does not have those entries and sends a snapshot.
func (e *Engine) continueLayoutChange() {
	writing := e.storage.layoutBatch != nil || (e.storage.inFlight != nil && e.storage.inFlight.Flush)
	if e.nextTopology == nil || writing || e.repairs.IsPatching() {
		return
	}
	ready := true
	for _, p := range e.partitions {
		if p == nil {
			continue
		}
		if p.state == partitionActive {
			e.suspend(p)
			p.replica.CommitAll()
			e.scheduleWork(p)
		}
		ready = ready && p.state == partitionActive && p.applied.Index == p.LastIndex()
	}
	if !ready {
		return
	}

	batch := &StorageBatch{Flush: true, layout: format.LayoutOf(e.nextTopology)}
	for child := range batch.layout.Partitions {
		if parent := e.parentOf(child); parent != nil {
			batch.applies = append(batch.applies, apply{index: child, state: parent.applied})
		}
	}
	e.storage.layoutBatch = batch
	e.effects.StorageReady = true
}

// parentOf returns the local replica that holds the keys of a partition of a later layout, or nil.
func (e *Engine) parentOf(child int) *partition {
	if e.layout.Partitions == 0 {
		return nil
	}
	return e.partitions[child%e.layout.Partitions]
}

// finishLayoutChange creates the children, after the new layout has become durable. They inherit the
// parent's entries in memory, so that watches and retries continue across the split.
func (e *Engine) finishLayoutChange(next format.Layout) {
	e.partitions = append(e.partitions, make([]*partition, next.Partitions-e.layout.Partitions)...)
	for child := e.layout.Partitions; child < next.Partitions; child++ {
		if parent := e.parentOf(child); parent != nil {
			parent.discardRows()
			p := e.addPartition(child, replog.New(parent.Log().Clone(), parent.applied.Index), parent.applied)
			p.trimmed, p.history = parent.trimmed.clone(), parent.history.Clone()
			e.scheduleWork(p)
		}
	}
	e.limitHistories()
	e.layout = next
	if format.LayoutOf(e.nextTopology) != next {
		e.continueLayoutChange() // The cluster has split again in the meantime.
		return
	}
	t := e.nextTopology
	e.nextTopology = nil
	e.applyTopology(t)
}

// suspend makes a replica ignore all messages until the next applyAssignment.
func (e *Engine) suspend(p *partition) {
	p.replica.SetView(replog.View{})
	p.follower = followerRole{}
	e.updateRole(p)
}

func (e *Engine) applyTopology(t *topology.Topology) {
	previous := e.topology
	e.topology = t
	e.offsets = t.Offsets
	e.sealed = sealedTables(t)
	e.effects.StateChanged = true
	e.updatePeers()

	// Successive topologies share what has not changed.
	allChanged := previous == nil || len(previous.Partitions) != len(t.Partitions) ||
		!slices.Equal(previous.Nodes, t.Nodes) || previous.MinInSyncReplicas() != t.MinInSyncReplicas()
	for index, assignment := range t.Partitions {
		if !allChanged && previous.Partitions[index] == assignment {
			continue
		}
		e.rememberConfirmed(previous, index)
		e.applyAssignment(index)
		e.reportUncleanFailover(previous, index)
		if p := e.partitions[index]; p != nil {
			p.repair.VerifyBeforeDiscard(previous)
		}
	}
	if previous == nil {
		e.repairs.VerifyMarkedReplicas()
	}
	e.applyDrops()
}

// session returns the session in which a replica follows the log. An eviction changes it, so that commits stop waiting
// for the replica. A split changes it too, so that a follower ignores the entries of the children until it has split
// its own replica.
func (e *Engine) session(r *topology.Replica) uint64 {
	return max(r.LogSession(), e.topology.SplitAt, 1)
}

// applyAssignment creates, updates or drops the local replica of a partition, as the topology says.
// If the replica is busy, the end of that work calls applyAssignment again.
func (e *Engine) applyAssignment(index int) {
	p := e.partitions[index]
	if e.topology == nil || e.nextTopology != nil || (p != nil && p.state != partitionActive) {
		return
	}
	assignment := e.topology.Partitions[index]
	if assignment.Absentee(e.config.NodeID) != nil {
		// The cluster must see the replica's position before anything replaces or deletes it.
		if p != nil {
			e.suspend(p)
		}
		return
	}
	own := assignment.Replica(e.config.NodeID)
	if own == nil {
		switch {
		case p == nil:
		case e.topology.Active(e.config.NodeID):
			e.startDrop(p)
		default:
			// The replica may be the last copy by now. This node learns that when it registers again.
			e.suspend(p)
		}
		return
	}
	if p == nil {
		p = e.addPartition(index, replog.New(replog.Log{}, 0), format.AppliedState{})
	}

	view := replog.View{
		Epoch:     assignment.Epoch,
		Primary:   assignment.Primary == e.config.NodeID,
		Session:   e.session(own),
		MinInSync: e.topology.MinInSyncReplicas(),
	}
	if assignment.Primary == "" {
		view.Epoch++ // The failed primary may still run. It must not change a position that an election compares.
	}
	if own.State == topology.ReplicaLearner && e.config.MayCopy != nil && !e.config.MayCopy(index, own.Session) {
		view.Session = 0 // The replica accepts no entries.
	}
	for i := range assignment.Replicas {
		r := &assignment.Replicas[i]
		inSync := r.State == topology.ReplicaInSync
		if r != own && (inSync || (r.CatchingUp() && e.topology.Active(r.Node))) {
			view.Members = append(view.Members, replog.Member{Node: r.Node, Session: e.session(r), InSync: inSync})
		}
	}
	if p.primary != nil && assignment.Serving() != e.config.NodeID && assignment.InSync() < view.MinInSync {
		// A revoked primary must drain, because its move keeps the partition from getting another replica.
		// It commits its entries without acknowledging them, as the next epoch mark would.
		e.abortOperations(p.primary)
		view.MinInSync = 1
	}
	newSession := view.Session != p.replica.Session()
	p.replica.SetView(view)
	e.updateRole(p)
	if p.primary != nil {
		e.updatePrimary(p, assignment)
	} else if newSession {
		// The replica may have ignored messages that arrived before this topology.
		p.follower = followerRole{}
		e.requestProbe(p, assignment.Primary)
	}
	e.scheduleWork(p)
}

// CopyAllowed reports that Config.MayCopy has become true for a partition.
func (e *Engine) CopyAllowed(index int) {
	if e.partition(index) != nil {
		e.applyAssignment(index)
	}
}

// rememberConfirmed records what the in-sync replicas of the previous topology are known to have stored.
func (e *Engine) rememberConfirmed(previous *topology.Topology, index int) {
	p := e.partitions[index]
	if p == nil || previous == nil || len(previous.Partitions) != len(e.partitions) {
		return
	}
	before, after := previous.Partitions[index], e.topology.Partitions[index]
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
		if hasCommitted && r.State == topology.ReplicaInSync && now.CatchingUp() {
			if p.confirmed == nil {
				p.confirmed = make(map[string]replog.Position)
			}
			p.confirmed[r.Node] = committed
		}
	}
}

// reportUncleanFailover emits a notice if this node has become the primary and its predecessor may not
// have drained. Writes that only the predecessor had acknowledged are then lost.
func (e *Engine) reportUncleanFailover(previous *topology.Topology, index int) {
	after := e.topology.Partitions[index]
	if after.Primary != e.config.NodeID {
		return
	}
	if previous == nil {
		if firstEpoch := max(e.topology.Offsets.Epoch, 1); after.Epoch > firstEpoch {
			e.notify(Notice{Kind: NoticeUncleanFailover, Partition: index})
		}
		return
	}
	before := previous.Partitions[index%len(previous.Partitions)]
	if before.Epoch == after.Epoch || before.Epoch == 0 {
		return
	}
	// With more than one new epoch, this node has not seen all the primaries in between.
	old, current := previous.Node(before.Primary), e.topology.Node(before.Primary)
	stayedUp := old != nil && current != nil && old.StateIndex == current.StateIndex
	// A move that the previous topology does not show has started later.
	earliestStart := previous.Version
	if before.Move != nil {
		earliestStart = before.Move.Session
	}
	drained := stayedUp && (before.Primary == e.config.NodeID || !mayHaveSkippedDrain(current, earliestStart))
	// A restore skips epochs without another primary.
	restored := after.Epoch == e.offsets.Epoch && before.Primary == e.config.NodeID
	if !drained || (after.Epoch > before.Epoch+1 && !restored) {
		e.notify(Notice{Kind: NoticeUncleanFailover, Partition: index, Node: before.Primary})
	}
}

// drainTimeout is how long an impaired primary waits for its writes in flight before it transfers its role.
const drainTimeout = 200 * time.Millisecond

// maySkipDrain reports whether a node may be unable to commit its writes in flight.
func maySkipDrain(n *topology.Node) bool {
	return n.Unreachable || n.Impairment != topology.ImpairmentNone
}

// mayHaveSkippedDrain reports whether maySkipDrain was true in any topology from version on. A node can stop
// draining, and then recover before its transfer commits. Its successor may see none of the topologies in between.
func mayHaveSkippedDrain(n *topology.Node, version uint64) bool {
	return maySkipDrain(n) || n.RecoveredIndex > version
}

// IsOpen reports whether this node is the primary of a partition, and has applied all entries that it has inherited.
// Effects.StateChanged announces when it becomes true.
func (e *Engine) IsOpen(index int) bool {
	p := e.partition(index)
	return p != nil && p.primary != nil && p.primary.open
}

// Drained reports whether this node, whose primary role a move has revoked, may complete the move.
// Call it only after the engine has applied the topology that revoked the role.
func (e *Engine) Drained(index int) bool {
	p := e.partition(index)
	if p == nil || p.primary == nil || !p.primary.revoked {
		return false
	}
	if p.applied.Index == p.LastIndex() {
		// Commits do not wait for a lagging replica, but it must split its log at the same entry as the others.
		lacksEntries := func(m *member) bool { return m.follower.Match < p.LastIndex() }
		return e.topology.Splitting == nil || !slices.ContainsFunc(p.primary.followers, lacksEntries)
	}
	// A transfer with writes in flight is as safe as a failover. A split is not.
	timedOut := e.clock.Since(p.primary.revokedAt) >= drainTimeout
	return timedOut && e.topology.Splitting == nil && maySkipDrain(e.topology.Node(e.config.NodeID))
}
