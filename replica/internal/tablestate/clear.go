package tablestate

import (
	"fmt"
	"maps"
	"slices"
	"sort"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Dropped tables
//
// A drop commits in Raft, and the nodes learn of it at different times. The replicas of a partition must still be
// equal at each log position, so they delete the keys through the log. Storage keys have only the table's name, which
// a new table may use immediately. Suppose "users" is dropped at Raft index 70, and created again at 71. One entry, the
// clear, separates the two tables:
//
//  1. When the primary sees the drop, it fails the operations on the old table that it has not evaluated.
//  2. continueClears appends the clear, which has the name "users" and the index 70.
//  3. Each replica applies it as range deletes, and stores 70 as AppliedState.ClearedDrop; see format/clear.go.
//  4. The primary starts the operations on the new table, and removes the old keys from the expiry index; see purge.go.
//
// Invariants:
//
//   - Clears follow the order of the drops, so ClearedDrop says which ones a replica lacks. It travels with the data
//     through restarts, snapshots and splits. Any new primary therefore appends exactly the missing clears, even if
//     it is a stale replica or has skipped topologies.
//   - All changes to the old table precede the clear, and all changes to the new table follow it.
//   - No operation on the new table reads storage before the clear is applied.
//
// Request.CatalogVersion says which of the two tables an operation means. A watch or a read from before the clear
// also shows that by its position; see History.ClearedAt.

// dropSet indexes Topology.DroppedTables. The zero value has no drops.
type dropSet struct {
	// byName has the Raft index of the last drop of each name, and of its protocol.SuspectTable.
	byName map[string]uint64
	newest uint64
	// successors maps the name of each table that a restore has replaced to that of the new one, and predecessors is
	// the inverse. Both also have the suspects tables.
	successors, predecessors map[string]string
}

// dropsAfter returns the drops with a higher Raft index, oldest first.
func dropsAfter(t *topology.Topology, index uint64) []topology.DroppedTable {
	drops := t.DroppedTables
	return drops[sort.Search(len(drops), func(i int) bool { return drops[i].Index > index }):]
}

func newDropSet(t *topology.Topology) dropSet {
	index := dropSet{
		byName:     make(map[string]uint64, 2*len(t.DroppedTables)),
		successors: make(map[string]string), predecessors: make(map[string]string),
	}
	link := func(predecessor, successor string) {
		index.successors[predecessor] = successor
		index.predecessors[successor] = predecessor
	}
	for _, drop := range t.DroppedTables {
		index.byName[drop.Name] = drop.Index
		index.byName[protocol.SuspectTable(drop.Name)] = drop.Index
		index.newest = drop.Index
		if drop.Successor != "" {
			link(drop.Name, drop.Successor)
			link(protocol.SuspectTable(drop.Name), protocol.SuspectTable(drop.Successor))
		}
	}
	return index
}

// findAfter returns a table of the request that was dropped after a Raft index, or "".
func (d dropSet) findAfter(request *protocol.Request, index uint64) string {
	if index >= d.newest {
		return ""
	}
	for table := range request.Tables {
		if d.byName[table] > index {
			return table
		}
	}
	return ""
}

// needsClear reports whether a replica that has cleared the drops up to a Raft index lacks a clear that must precede
// the request: that of one of its tables, or that of a table which one of them has replaced.
func (d dropSet) needsClear(request *protocol.Request, cleared uint64) bool {
	if cleared >= d.newest {
		return false
	}
	for table := range request.Tables {
		if max(d.byName[table], d.byName[d.predecessors[table]]) > cleared {
			return true
		}
	}
	return false
}

// HasDroppedKeys reports whether t has a drop of the table that the local replica of a partition has not applied.
// The replica's keys under that name then belong to the dropped table, and a newer table counts as empty.
func (e *Evaluator) HasDroppedKeys(t *topology.Topology, partition int, table string) bool {
	hasName := func(drop topology.DroppedTable) bool { return drop.Name == table }
	return slices.ContainsFunc(e.MissingDrops(t, partition), hasName)
}

// MissingDrops returns the drops of t that the local replica of a partition has not applied; see HasDroppedKeys.
func (e *Evaluator) MissingDrops(t *topology.Topology, partition int) []topology.DroppedTable {
	if p := e.partition(partition); p != nil {
		return dropsAfter(t, p.Applied().ClearedDrop)
	}
	return nil
}

// applyDrops performs steps 1 and 2 if the topology has new drops.
func (e *Evaluator) applyDrops() {
	if len(dropsAfter(e.node.Topology(), e.drops.newest)) == 0 {
		return
	}
	e.drops = newDropSet(e.node.Topology())
	for _, p := range e.partitions {
		if p == nil || p.primary == nil {
			continue
		}
		// The failure of one operation may continue or complete others.
		var operations []*Operation
		for element := p.primary.operations.Front(); element != nil; element = element.Next() {
			operations = append(operations, element.Value.(*Operation))
		}
		for _, op := range operations {
			if op.state == operationPending || op.state == operationRetrying || op.state == operationParked {
				e.requireTables(op)
			}
		}
		p.continueClears()
		p.ScheduleWork()
	}
}

// requireTables fails an operation if one of its tables was dropped after Request.CatalogVersion.
func (e *Evaluator) requireTables(op *Operation) bool {
	table := e.drops.findAfter(&op.Request, op.Request.CatalogVersion)
	switch {
	case table == "":
		return true
	case e.drops.successors[table] != "":
		e.fail(op, protocol.StatusRedirect, "a restore has replaced the table")
	default:
		e.fail(op, protocol.StatusTableDropped, describeDrop(table))
	}
	return false
}

func describeDrop(table string) string {
	if table < " " { // The name of a restored table in storage means nothing to the caller.
		return "the call or the watch began before the drop of its table"
	}
	return fmt.Sprintf("the call or the watch began before the drop of table %q", table)
}

// continueClears appends the next missing clear, unless one is in flight. Replication limits how many clears one
// storage batch applies; see format.Layout.LimitClears. The caller must call ScheduleWork.
func (p *partition) continueClears() {
	e := p.evaluator
	primary := p.primary
	if p.Applied().ClearedDrop >= e.drops.newest || p.Applied().Index < primary.lastClear || !p.primary.CanPropose() {
		return
	}
	missing := dropsAfter(e.node.Topology(), p.Applied().ClearedDrop)
	entry := p.newEntry(nil)
	for _, drop := range missing {
		if drop.Index != missing[0].Index {
			break // One Raft entry may drop several tables.
		}
		for _, table := range []string{drop.Name, protocol.SuspectTable(drop.Name)} {
			entry.Add(format.ChangeClear, format.DropKey(drop.Index, table))
			primary.overlay.removeTable(table)
			delete(e.expirations, table)
		}
	}
	primary.lastClear = p.propose(entry)
}

// removeTable forgets the records of a table. Lookups that precede its clear must not use the overlay for it.
func (o *overlay) removeTable(table string) {
	maps.DeleteFunc(o.records, func(key string, _ overlayRecord) bool {
		return string(format.OwnerOf([]byte(key))) == table
	})
}

// awaitClear reports whether storage still has dropped keys under the name of one of the operation's tables. The
// operation then starts again after the next clear, or has failed because the primary cannot commit that entry.
func (e *Evaluator) awaitClear(op *Operation) bool {
	p := op.partition
	exportsDropped := op.Request.Op.IsBackup() && p.Applied().ClearedDrop < e.drops.newest
	if !exportsDropped && !e.drops.needsClear(&op.Request, p.Applied().ClearedDrop) {
		return false
	}
	switch {
	case !p.primary.CanCommit():
		e.fail(op, protocol.StatusTooFewReplicas, p.describeTooFewReplicas())
	case p.Applied().Index < p.primary.lastClear:
		e.await(op, operationRetrying, p.primary.lastClear)
	default:
		e.fail(op, protocol.StatusOverloaded, "the partition has not deleted the keys of a dropped table yet")
	}
	return true
}

// isAheadOfCatalog reports whether storage may have applied the clear for a drop that this node has not seen.
// A stale read could then take the values of a new table for those of the old one.
func (p *partition) isAheadOfCatalog() bool {
	return max(p.Applied().ClearedDrop, p.Incoming().ClearedDrop) > p.evaluator.node.Topology().Version
}
