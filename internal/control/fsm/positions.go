package fsm

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Elections with two positions
//
// A program can keep tables and its own storage in one partition. After a full restart, one replica may have the
// newest tables, and another the newest application data. Writes in flight are enough to cause that, and so is a
// disk that was restored from a backup. All replicas copy both kinds of data from the new primary, so electing either
// of the two could discard acknowledged writes. The partition therefore stays offline for these steps:
//
//  1. Each in-sync replica reports both positions, or the wait for it ends.
//  2. startTableTransfer reduces the in-sync set to those two replicas, and sets Partition.TransfersTables.
//  3. The replica with the newest tables sends them to the replica with the newest application data. The tables
//     move, because the application's hooks can copy only from a primary.
//  4. The receiver reports its positions again. It is now the newest in both, and wins the election.
//
// Invariant: after step 2, the new primary has the data of both replicas, or Partition.Losses increases.
//
// Together the two replicas are the last complete copy. If one fails, the partition waits for it as for a last in-sync
// replica. It reports again when it returns, and every node derives the remaining transfer from the positions.

// positions are the last writes in the two kinds of data of a replica. A kind that the program lacks is empty.
type positions struct{ application, tables topology.Position }

// positionsOf returns the positions of a replica, or the zero value if it has not reported them.
func positionsOf(t *topology.Topology, r *topology.Replica) positions {
	empty := topology.Position{Known: true}
	switch {
	case !r.Position.Known:
		return positions{}
	case r.TablePosition.Known:
		return positions{application: r.Position, tables: r.TablePosition}
	case slices.Contains(t.Node(r.Node).Stores, topology.TableStore):
		return positions{application: empty, tables: r.Position}
	}
	return positions{application: r.Position, tables: empty}
}

func compareTables(a, b positions) int { return a.tables.Compare(b.tables) }

func compareBoth(a, b positions) int {
	return cmp.Or(a.application.Compare(b.application), compareTables(a, b))
}

// hasReported reports whether r is an in-sync replica on an active node that has reported its positions.
func hasReported(t *topology.Topology, r *topology.Replica) bool {
	return r.State == topology.ReplicaInSync && r.Position.Known && t.Active(r.Node)
}

// isAwaited returns a function that matches the in-sync replicas that are down or have not reported yet.
func isAwaited(t *topology.Topology) func(topology.Replica) bool {
	return func(r topology.Replica) bool { return r.State == topology.ReplicaInSync && !hasReported(t, &r) }
}

// newestReplica returns the node of the first replica with the highest positions, or "" if none has reported.
func newestReplica(
	t *topology.Topology, p *topology.Partition, compare func(a, b positions) int,
) (node string, newest positions) {
	for _, r := range p.Replicas {
		if hasReported(t, &r) && compare(positionsOf(t, &r), newest) > 0 {
			node, newest = r.Node, positionsOf(t, &r)
		}
	}
	return node, newest
}

// TableTransfer is a copy of table data that an offline partition needs before it can elect a primary.
type TableTransfer struct {
	// From and To are node IDs.
	From, To string
	// Position is the table position that To must reach.
	Position topology.Position
}

// PendingTableTransfer returns the transfer that p waits for, or the zero value if there is none.
func PendingTableTransfer(t *topology.Topology, p *topology.Partition) TableTransfer {
	if !p.TransfersTables || slices.ContainsFunc(p.Replicas, isAwaited(t)) {
		return TableTransfer{}
	}
	return neededTableTransfer(t, p)
}

// neededTableTransfer is like PendingTableTransfer, but ignores the replicas that have not reported.
func neededTableTransfer(t *topology.Topology, p *topology.Partition) TableTransfer {
	from, source := newestReplica(t, p, compareTables)
	to, target := newestReplica(t, p, compareBoth)
	if source.tables == target.tables {
		return TableTransfer{}
	}
	return TableTransfer{From: from, To: to, Position: source.tables}
}

// startTableTransfer makes p wait for a transfer. The new sessions make both replicas ignore the messages and
// snapshots that are still in flight from an earlier primary or transfer.
func (d *draft) startTableTransfer(p *topology.Partition, transfer TableTransfer) {
	d.restartCopies(p, func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync && r.Node != transfer.From && r.Node != transfer.To
	})
	p.Replica(transfer.From).Session = d.index
	p.Replica(transfer.To).Session = d.index
	p.TransfersTables = true
}

// AwaitsTableTransfer reports whether p must stay offline for a transfer, or for one of its two replicas.
func AwaitsTableTransfer(t *topology.Topology, p *topology.Partition) bool {
	if !p.TransfersTables || p.InSync() < 2 {
		return false
	}
	for _, r := range p.Replicas {
		mayGiveUp := !t.Active(r.Node) && (t.Config.AllowUncleanPromotion || t.Node(r.Node).Volatile)
		if isAwaited(t)(r) && mayGiveUp {
			return false
		}
	}
	return slices.ContainsFunc(p.Replicas, isAwaited(t)) || neededTableTransfer(t, p) != (TableTransfer{})
}

// AwaitsPositions reports whether p waits for a ReportPositions command from an active node.
func AwaitsPositions(t *topology.Topology, p *topology.Partition, nodeID string) bool {
	return p.NeedsPosition(nodeID) || PendingTableTransfer(t, p).To == nodeID
}

func clearPositions(r *topology.Replica) {
	r.Position = topology.Position{}
	r.TablePosition = topology.Position{}
}
