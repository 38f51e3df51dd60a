package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Elections
//
// An ordinary failover promotes an in-sync replica that has kept running; see failover.go. A partition without
// such a replica is offline. Its in-sync replicas have all restarted, and a restarted disk may be older than the
// in-sync set says: it may have ignored an fsync, or come from a backup. The election therefore asks the data.
//
// Suppose that a, b and c lose power at position 110, and the disk of a falls back to 10.
//
//  1. a returns and reports 10. A write needs two replicas, so the partition waits.
//  2. b returns and reports 110, of which it knows 109 to be committed. The planner gives c a moment to return.
//  3. b wins. a was in-sync but lacks a committed write, so Node.Rollbacks names it.
//  4. c is an absentee. When it returns, it reports its position before it touches its data. If it had committed a
//     write after 110, the partition would first record the loss.
//
// If b had fallen behind at position 50, a would be the only running replica that should have every write, and known
// to have an older disk. Nothing would then vouch for the last writes, so the election would wait for c as well.
//
// The newest replica wins even if it is not in-sync. As in Raft, a log that ends later than one with all acknowledged
// writes has them too. A running in-sync replica proves that. So does a stand-in: if b fails and leaves c too few
// replicas to accept a write, b still has every write when c is lost. Without either, only an operator can end the
// wait, and Partition.Losses increases.

// maxAbsentees limits Partition.Absentees. A node that never returns would otherwise stay there forever.
const maxAbsentees = topology.MaxReplicationFactor

// ReportPositions reports the positions that partitions need from a node; see topology.Partition.NeedsPosition.
type ReportPositions struct {
	Node        string
	Incarnation uint64
	Reports     map[int]PositionReport // by partition index
}

// PositionReport describes one replica.
type PositionReport struct {
	// Epoch is the partition's epoch in the topology that requested the report. A report of another epoch is ignored.
	Epoch uint64
	// Last is the replica's last stored write.
	Last topology.Position
	// Committed is the last write that the replica knows to be on all in-sync replicas. Only tables know that.
	Committed topology.Position `json:",omitzero"`
}

func (c ReportPositions) apply(d *draft) Outcome {
	if !d.isActiveIncarnation(c.Node, c.Incarnation) {
		return conflict(reasonInactiveIncarnation)
	}
	outcome := conflict("no partition waits for the node's positions")
	for _, i := range slices.Sorted(maps.Keys(c.Reports)) {
		report := c.Reports[i]
		p, ok := d.lookupPartition(i)
		if !ok || p.Epoch != report.Epoch || !p.NeedsPosition(c.Node) {
			continue
		}
		report.Last.Known = true
		p = d.mutablePartition(i)
		if absentee := p.Absentee(c.Node); absentee != nil {
			d.examineAbsentee(p, *absentee, report)
		}
		if r := p.Replica(c.Node); r != nil && p.ComparesPositionOf(c.Node) {
			r.Position = report.Last
			r.Committed = report.Committed
		}
		if p.Replica(c.Node) != nil && p.Primary == "" {
			d.tryBringOnline(p, onlineOptions{})
			d.cancelMoveIfInvalid(p)
		}
		outcome = changed()
	}
	return outcome
}

// onlineOptions relax the conditions under which tryBringOnline elects a primary.
type onlineOptions struct {
	skipWait     bool // do not wait for further replicas if CanElect is true
	lossAccepted bool // every in-sync replica is permanently gone, so another replica may win
}

// tryBringOnline continues the failover of an offline partition, or else elects a primary if it can.
func (d *draft) tryBringOnline(p *topology.Partition, opts onlineOptions) {
	if p.FormerPrimary != "" && d.failOver(p, opts) {
		return
	}
	reportsPositions := func(r topology.Replica) bool { return d.next.Node(r.Node).ReportsPositions }
	if opts.lossAccepted && slices.ContainsFunc(p.Replicas, reportsPositions) {
		p.Lost = true // The election may need replicas that are down now.
	}
	e, comparesPositions := d.next.Election(p)
	switch {
	case !comparesPositions:
		d.resume(p, d.bestByState(p, opts.lossAccepted || p.Lost))
	case (opts.skipWait || len(e.Silent)+len(e.Down) == 0) && d.next.CanElect(p):
		d.resume(p, d.newestReplica(p))
	}
}

// bestReplica returns the best primary among the running replicas that match, or nil.
func (d *draft) bestReplica(p *topology.Partition, match func(*topology.Replica) bool) *topology.Replica {
	best := BestPrimary(&d.next, p, d.primaryCounts(), func(r *topology.Replica, n *topology.Node) bool {
		return r.MayWin(n) && match(r)
	})
	if best == nil {
		return nil
	}
	return p.Replica(best.ID)
}

// bestByState returns the best running in-sync replica. If there is none, it returns nil, unless allowUnclean permits
// a replica that may be missing writes. One that is up to date then comes first.
func (d *draft) bestByState(p *topology.Partition, allowUnclean bool) *topology.Replica {
	// Lagging and leaving replicas have complete copies, so they are better choices than a learner.
	preference := []topology.ReplicaState{
		topology.ReplicaInSync, topology.ReplicaLagging, topology.ReplicaLeaving, topology.ReplicaLearner,
		topology.ReplicaOut,
	}
	for _, state := range preference {
		best := d.bestReplica(p, func(r *topology.Replica) bool { return r.State == state && !p.HasFullerReplica(r) })
		if best == nil && allowUnclean && state == topology.ReplicaInSync {
			best = d.bestReplica(p, func(r *topology.Replica) bool { return r.UpToDate && !p.HasFullerReplica(r) })
		}
		if best != nil || !allowUnclean {
			return best
		}
	}
	return nil
}

// trustedReplica returns a running replica that should have every acknowledged write, or nil.
func (d *draft) trustedReplica(p *topology.Partition) *topology.Replica {
	e, _ := d.next.Election(p)
	return cmp.Or(d.bestByState(p, false), p.Replica(e.StandIn))
}

// newestReplica returns the running replica with the newest data, or nil. An in-sync replica wins a tie.
func (d *draft) newestReplica(p *topology.Partition) *topology.Replica {
	if trusted := d.trustedReplica(p); trusted != nil {
		return d.newerOrSame(p, trusted)
	}
	if complete := d.bestReplica(p, (*topology.Replica).MayBeComplete); complete != nil {
		return complete
	}
	return d.bestReplica(p, func(r *topology.Replica) bool { return !p.HasFullerReplica(r) })
}

// newerOrSame returns the newest running replica that is known to be newer than r, or else r. An incomplete replica
// counts only if r is incomplete too. A damaged one counts only if it has committed writes that r lacks, and not for
// a write in flight.
func (d *draft) newerOrSame(p *topology.Partition, r *topology.Replica) *topology.Replica {
	newer := d.bestReplica(p, func(other *topology.Replica) bool {
		position := other.Position
		if other.Damaged() && other.State != topology.ReplicaInSync {
			position = other.Committed
		}
		isAsComplete := other.MayBeComplete() || !r.MayBeComplete()
		isAsFull := !other.Emptied || r.Emptied
		return isAsComplete && isAsFull && r.Position.Known && position.Compare(r.Position) > 0
	})
	if newer == nil {
		return r
	}
	return newer
}

// resume ends the election of p with the given winner, and makes the other replicas copy from it. It does nothing if
// winner is nil.
func (d *draft) resume(p *topology.Partition, winner *topology.Replica) {
	if winner == nil {
		return
	}
	committed := lastCommitted(p)
	for i, r := range p.Replicas {
		if !r.Position.Known || r.Position.Compare(committed) >= 0 {
			continue
		}
		p.Replicas[i].UpToDate = false
		if r.State == topology.ReplicaInSync {
			d.countRollback(r.Node)
		}
	}
	election, _ := d.next.Election(p)
	trusted := d.trustedReplica(p)
	isUnclean := trusted == nil || !hasAllWritesOf(winner, trusted)
	switch {
	case isUnclean:
		d.recordLoss(p)
	case !winner.Position.Known: // There is nothing that a later report could be compared with.
	case winner.Position.Compare(committed) < 0:
		d.recordLoss(p)
	case !election.HasTrusted && trusted.Position.Known && trusted.Position.Compare(committed) < 0:
		d.recordLoss(p) // Every disk that should have the last writes is older, and the winner may never have had them.
	default:
		result := topology.Absentee{Resumed: winner.Position, Trusted: trusted.Node, StandIn: !election.HasInSync}
		d.recordAbsentees(p, result, committed)
	}

	d.restartCopies(p, func(r topology.Replica) bool { return r.Node != winner.Node && r.TakesWrites() })
	for i, r := range p.Replicas { // A replica that has kept a write which the winner has lost must copy too.
		p.Replicas[i].Unverified = r.Unverified || winner.Unverified
	}
	d.advanceReplica(winner, topology.EventElected)
	removeAbsentee(p, winner.Node)
	p.Lost = false
	d.setPrimary(p, winner.Node)
	if isUnclean {
		p.LossEpoch = p.Epoch
	}
}

// hasAllWritesOf reports whether r is known to have every acknowledged write that the trusted replica has.
func hasAllWritesOf(r, trusted *topology.Replica) bool {
	isAsNew := trusted.Position.Known && r.Position.Compare(trusted.Position) >= 0
	return r.State == topology.ReplicaInSync || (r.MayBeComplete() && isAsNew)
}

// lastCommitted returns the last position that a replica of the offline partition p has reported as committed.
//
// It ignores an epoch mark that a stand-in was elected without. The stand-in is in-sync from then on, and may fail
// before it has stored a mark of its own. It has lost nothing, although the former primary is one entry ahead.
func lastCommitted(p *topology.Partition) (last topology.Position) {
	for _, r := range p.Replicas {
		stoodIn := func(other topology.Replica) bool {
			return other.State == topology.ReplicaInSync && topology.OnlyBeginsEpoch(r.Committed, other.Position)
		}
		if r.Committed.Compare(last) > 0 && (!r.UpToDate || !slices.ContainsFunc(p.Replicas, stoodIn)) {
			last = r.Committed
		}
	}
	return last
}

// recordAbsentees records the durable replicas of p that have not reported to the election. result has the fields that
// describe the election. The in-sync replicas have acknowledged the write at the position committed.
func (d *draft) recordAbsentees(p *topology.Partition, result topology.Absentee, committed topology.Position) {
	absentees := slices.Clone(p.Absentees)
	for i, earlier := range absentees {
		if result.Resumed.Compare(earlier.Resumed) < 0 {
			absentees[i].Resumed = result.Resumed
			absentees[i].Trusted = result.Trusted
			absentees[i].StandIn = result.StandIn
		}
	}
	for _, r := range p.Replicas {
		n := d.next.Node(r.Node)
		if r.Position.Known || !r.MayBeComplete() || !n.ReportsPositions || n.Storage != topology.StorageDurable ||
			p.Absentee(n.ID) != nil {
			continue
		}
		absentee := result
		absentee.Node = n.ID
		absentee.UUID = n.UUID
		if r.State == topology.ReplicaInSync {
			absentee.Acknowledged = committed
		}
		absentees = append(absentees, absentee)
	}
	p.Absentees = absentees[max(0, len(absentees)-maxAbsentees):]
}

// examineAbsentee compares the late report of an absentee with the election that it has missed.
func (d *draft) examineAbsentee(p *topology.Partition, absentee topology.Absentee, report PositionReport) {
	removeAbsentee(p, absentee.Node)
	r := p.Replica(absentee.Node)
	switch {
	case absentee.IsAhead(report.Committed):
		d.recordLoss(p)
		d.countRollback(absentee.Trusted)
	case !report.Committed.Known && report.Last.Compare(absentee.Resumed) > 0:
		d.recordLoss(p) // OnPosition cannot tell acknowledged writes from those in flight, so no disk is blamed.
	case absentee.StandIn && topology.OnlyBeginsEpoch(absentee.Acknowledged, report.Last): // See lastCommitted.
	case report.Last.Compare(absentee.Acknowledged) < 0 && r != nil && !r.Rebuilding() && !r.Emptied:
		d.countRollback(absentee.Node)
	}
}

// recordLoss records that p may have lost acknowledged writes. That also covers whatever its absentees have.
func (d *draft) recordLoss(p *topology.Partition) {
	p.Losses++
	p.LossIndex = d.index
	p.Absentees = nil
}

func (d *draft) countRollback(nodeID string) {
	if n := d.next.Node(nodeID); n != nil {
		d.mutableNode(n).Rollbacks++
	}
}

// removeAbsentee removes the node from p.Absentees. Topologies share that slice, so it makes a new one.
func removeAbsentee(p *topology.Partition, nodeID string) {
	var remaining []topology.Absentee
	for _, absentee := range p.Absentees {
		if absentee.Node != nodeID {
			remaining = append(remaining, absentee)
		}
	}
	p.Absentees = remaining
}

// forgetAbsentee stops waiting for a report about any data directory of the node, except the one with keptUUID.
func (d *draft) forgetAbsentee(nodeID, keptUUID string) {
	for i, p := range d.next.Partitions {
		if absentee := p.Absentee(nodeID); absentee != nil && absentee.UUID != keptUUID {
			removeAbsentee(d.mutablePartition(i), nodeID)
		}
	}
}

// markPartialCopies sets Replica.Partial for the learners of partition i whose hooks may start to copy now.
// Tables need no such flag, because they apply a log in order and install a snapshot atomically.
func (d *draft) markPartialCopies(i int) {
	p := d.next.Partitions[i]
	for k, r := range p.Replicas {
		if r.State != topology.ReplicaLearner || r.Partial || p.Primary == "" {
			continue
		}
		n := d.next.Node(r.Node)
		if n.State == topology.NodeActive && MayHavePartialCopies(n) {
			d.mutablePartition(i).Replicas[k].Partial = true
		}
	}
}

// MayHavePartialCopies reports whether the node's positions come from OnPosition, so that a copy invalidates them.
func MayHavePartialCopies(n *topology.Node) bool {
	return n.ReportsPositions && !n.HasTables
}

// checkElection verifies the invariants of positions, and that a partition without a primary has a reason to wait.
func checkElection(t *topology.Topology, p *topology.Partition, report reportFunc) {
	for _, r := range p.Replicas {
		if t.Node(r.Node) == nil {
			return // checkPartition has reported it.
		}
		if (r.Position != topology.Position{} || r.Committed != topology.Position{}) && !p.ComparesPositionOf(r.Node) {
			report("%s has a position that the partition does not compare", r.Node)
		}
		if r.State == topology.ReplicaInSync && p.Lost {
			report("%s is in-sync, but the partition is marked as lost", r.Node)
		}
	}
	if len(p.Absentees) > maxAbsentees {
		report("%d absentees, at most %d", len(p.Absentees), maxAbsentees)
	}
	if p.Primary != "" || !t.HasServingInSync(p) {
		return
	}
	if e, _ := t.Election(p); len(e.Silent)+len(e.Down) == 0 {
		report("offline, although an in-sync replica is active and no replica is awaited")
	}
}
