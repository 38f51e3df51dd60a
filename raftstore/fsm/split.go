package fsm

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Split starts to double the number of partitions. With n partitions, partition i becomes partitions i and i+n. Both
// have the same replicas and the same primary as before, in a new epoch. No data moves between nodes.
//
// Writes must stop while nodes split their data. Split therefore starts a move of each primary role to its own node,
// which revokes the primary. The last AckRevoked completes the split.
//
// Requests continue, because the primary stays the same. Jobs usually do too, until the new epoch cancels them. But an
// OnTransition hook demotes the store, so they must end before it. A canceled job may save to any partition, so no
// primary is revoked until the last AckReleased.
//
// A split requires that every replica is in-sync or lagging, and that no move is in progress. A primary acknowledges
// only after its lagging replicas have its whole log. The split is aborted as soon as a replica must copy again, or one
// of its moves is aborted.
type Split struct {
	// Count is the new number of partitions. It must be twice the current number.
	Count int
	// CapableNodes maps the ID of each node whose application can split its data to the node's incarnation. The leader
	// fills it in. It must include every active node.
	CapableNodes map[string]uint64 `json:",omitempty"`
}

func (c Split) apply(d *draft) Outcome {
	count := len(d.next.Partitions)
	switch {
	case !d.next.Bootstrapped():
		return conflict(reasonNotBootstrapped)
	case c.Count == count:
		return unchanged("the cluster already has this number of partitions")
	case c.Count != 2*count || c.Count > topology.MaxPartitions:
		return invalid(fmt.Sprintf("Count %d: each of %d partitions becomes two, and the maximum is %d",
			c.Count, count, topology.MaxPartitions))
	case c.Count > d.next.Buckets && d.next.HasTables():
		return invalid(fmt.Sprintf("Count %d: a cluster with tables cannot have more partitions than its %d buckets: "+
			"copy the data to a new cluster with a larger Config.Buckets", c.Count, d.next.Buckets))
	case d.next.Splitting != nil:
		return conflict("the partitions are being split")
	case d.next.Restore.ReplacesStore():
		return conflict(reasonStoreRestoring + d.next.Restore.Repetition())
	}
	for _, n := range d.next.Nodes {
		if n.State == topology.NodeActive && c.CapableNodes[n.ID] != n.Incarnation {
			return conflict("node " + n.ID + " has not confirmed that it can split its data")
		}
	}
	for _, p := range d.next.Partitions {
		if p.Move != nil {
			return conflict(p.ID + " is being moved: wait for the move to finish")
		}
		if blocker := d.splitBlocker(p); blocker != "" {
			return conflict(p.ID + " " + blocker)
		}
	}

	for i, p := range d.next.Partitions {
		d.startMove(d.mutablePartition(i),
			topology.Move{From: p.Primary, To: p.Primary, RoleOnly: true, Reason: topology.ReasonSplit})
	}
	d.next.Splitting = &topology.Splitting{Session: d.index, Remaining: count}
	if !slices.ContainsFunc(d.next.Nodes, endsJobsForSplit) {
		d.revokeForSplit()
	}
	return changed()
}

// endsJobsForSplit reports whether n runs jobs, and has a hook that a split calls to demote their store.
func endsJobsForSplit(n *topology.Node) bool {
	isJob := func(w topology.Workload) bool { return w.Kind != topology.WorkloadRoute }
	return n.Hooks&topology.HookTransition != 0 && slices.ContainsFunc(n.Workloads, isJob)
}

// revokeForSplit revokes the primaries of all partitions.
func (d *draft) revokeForSplit() {
	for i := range d.next.Partitions {
		d.advanceMove(d.mutablePartition(i), topology.MoveReleased)
	}
	d.next.Splitting = &topology.Splitting{Session: d.next.Splitting.Session, Remaining: len(d.next.Partitions)}
}

// splitBlocker returns the reason why p cannot be split, or "" if it has a primary and only complete,
// undamaged replicas.
func (d *draft) splitBlocker(p *topology.Partition) string {
	if p.Primary == "" {
		return "has no primary"
	}
	for _, r := range p.Replicas {
		if r.MachineStopped {
			return "has a state machine that has stopped on " + r.Node + ": see clusterkit status"
		}
		if r.HasBadData() {
			return "has a damaged replica on " + r.Node + ": wait for its repair"
		}
		isLagging := r.State == topology.ReplicaLagging
		if isLagging && d.next.Node(r.Node).Impairment == topology.ImpairmentDiskFull {
			return "has a lagging replica on " + r.Node + ", whose disk is full: free some space first"
		}
		if (r.State != topology.ReplicaInSync && !isLagging) || !d.next.Active(r.Node) {
			return "has a replica on " + r.Node + " that is not in-sync: wait until it catches up or is replaced"
		}
	}
	return ""
}

// markDrained records that the partition's primary has stopped writing. The last partition completes the split.
func (d *draft) markDrained(partition int) Outcome {
	if !d.next.Partitions[partition].Move.Allows(topology.MoveRevoked) {
		return unchanged("the primary has already stopped writing")
	}
	d.advanceMove(d.mutablePartition(partition), topology.MoveRevoked)
	return d.countSplitAck(d.completeSplit)
}

// countSplitAck counts the acknowledgement of one partition, and calls next if it was the last one of its stage.
func (d *draft) countSplitAck(next func()) Outcome {
	split := *d.next.Splitting
	split.Remaining--
	d.next.Splitting = &split
	if split.Remaining == 0 {
		next()
	}
	return changed()
}

// completeSplit starts a new epoch in every partition, and appends a child partition for each one.
func (d *draft) completeSplit() {
	count := len(d.next.Partitions)
	for i := range count {
		parent := d.mutablePartition(i)
		d.advanceMove(parent, topology.MoveSplit)
		d.setPrimary(parent, parent.Primary)

		child := *parent
		child.Index = i + count
		child.ID = topology.PartitionID(child.Index)
		child.Replicas = slices.Clone(parent.Replicas)
		d.next.Partitions = append(d.next.Partitions, &child)
		if d.cachedPrimaryCounts != nil {
			d.cachedPrimaryCounts[child.Primary]++
		}
	}
	d.next.PartitionBytes = splitSizes(d.next.PartitionBytes)
	d.splitFormerReplicas(count)
	d.splitStragglers(count)
	d.splitSingletons(count)
	d.next.Config.PartitionCount = 2 * count
	d.next.Buckets = max(d.next.Buckets, 2*count) // Only a cluster without tables can outgrow its buckets.
	d.next.Splitting = nil
	d.next.SplitAt = d.index
}

// abortSplitIfBlocked aborts the split in progress if any partition can no longer take part in it. The primaries
// resume in their current epochs, and their writes in flight stay valid, because no other node was primary in between.
func (d *draft) abortSplitIfBlocked() {
	blocked := slices.ContainsFunc(d.next.Partitions, func(p *topology.Partition) bool {
		return !isSplitting(p) || d.splitBlocker(p) != ""
	})
	if blocked {
		d.abortSplit()
	}
}

// abortSplit aborts the split in progress, if there is one.
func (d *draft) abortSplit() {
	d.next.Splitting = nil
	for i, p := range d.next.Partitions {
		if isSplitting(p) {
			cancelMove(d.mutablePartition(i), topology.MoveInvalidated)
		}
	}
}

func isSplitting(p *topology.Partition) bool { return p.Move != nil && p.Move.IsSplit() }

// checkSplit verifies that either all partitions or none are being split, and that t.Splitting agrees with them.
func checkSplit(t *topology.Topology, report reportFunc) {
	splitting, awaited := 0, 0
	for _, p := range t.Partitions {
		if p == nil || !isSplitting(p) {
			continue
		}
		splitting++
		if p.Move.AwaitsRelease() || p.Move.Stage == topology.StageRevoke {
			awaited++
		}
	}
	split := t.Splitting
	consistent := splitting == 0
	if split != nil {
		consistent = splitting == len(t.Partitions) && awaited == split.Remaining && awaited > 0 &&
			split.Session <= t.Version
	}
	switch {
	case !consistent:
		report("%d of %d partitions are being split and %d have yet to acknowledge, but Splitting is %+v",
			splitting, len(t.Partitions), awaited, split)
	case t.SplitAt > t.Version:
		report("SplitAt %d is above the topology's version %d", t.SplitAt, t.Version)
	}
}
