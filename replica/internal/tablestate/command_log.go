package tablestate

import (
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Command logs
//
// The log of a state machine is a table without records; see format.CommandLog. Suppose that a caller proposes a
// deposit. That is a write like any other: it has a receipt and perhaps an idempotency key, and its entry puts the
// command under the entry's revision. When storage has applied the entry, each replica reports the command in a
// LogEvent, and package machine passes it to the application. The engine never waits for that.

// LogEvent reports a change to the command logs of a local replica, after storage has it.
type LogEvent struct {
	Partition int
	// Replaced means that the logs of all machines in the partition may change in any way, now or until the next
	// such event. Otherwise Change is set. It points into an entry, and must not be modified.
	Replaced bool
	Change   format.Change
}

func (p *partition) commandLog(table string) format.CommandLog {
	return p.evaluator.node.Layout().CommandLog(p.Index(), table)
}

func (p *partition) reportReplacedLogs() {
	if e := p.evaluator; e.hasMachines {
		e.effects.LogEvents = append(e.effects.LogEvents, LogEvent{Partition: p.Index(), Replaced: true})
	}
}

func (p *partition) reportLogChanges(entries []replog.Entry) {
	e := p.evaluator
	if !e.hasMachines {
		return
	}
	for _, entry := range entries {
		r := format.ReadEntry(entry.Data)
		for c, ok := r.NextChange(); ok && c.ConcernsCommandLog(); c, ok = r.NextChange() {
			e.effects.LogEvents = append(e.effects.LogEvents, LogEvent{Partition: p.Index(), Change: c})
		}
	}
}

// LogStatus says how far a state machine may rely on the local replica of its command log.
type LogStatus struct {
	// Exists is false if the node has no replica of the partition, or has deleted it.
	Exists bool
	// IsReadable means that storage has the complete log as of some committed entry.
	IsReadable bool
	// AwaitsClear means that the replica has not applied the drop or the restore that precedes the machine. Its log may
	// belong to another machine, or be incomplete. It is not readable.
	AwaitsClear bool
	// IsCurrent means that the replica has applied an entry of the partition's current epoch. Its log is then a prefix
	// of the primary's.
	IsCurrent bool
	// IsOpenPrimary means that no replica has a committed command which this one lacks.
	IsOpenPrimary bool
	// Revision is that of the last applied entry. No command in the log has a higher index.
	Revision uint64
}

// LogStatus returns the status of a machine's log. The engine must have a topology.
func (e *Evaluator) LogStatus(index int, machine *topology.Table) LogStatus {
	p := e.partition(index)
	if p == nil {
		return LogStatus{}
	}
	status := LogStatus{Exists: true, Revision: p.Applied().Revision}
	t := e.node.Topology()
	if e.node.IsSplitting() || index >= len(t.Partitions) {
		return status
	}
	status.AwaitsClear = p.Applied().ClearedDrop < max(e.drops.byName[machine.StorageName()], machine.RestoredAt)
	isIntact := p.IsActive() && !p.IsDamaged() && !p.Applied().IsReplaying() && !p.isAheadOfCatalog()
	status.IsReadable = isIntact && !status.AwaitsClear
	status.IsCurrent = status.IsReadable && p.Applied().Epoch == t.Partitions[index].Epoch && p.Applied().Index > 0
	status.IsOpenPrimary = status.IsCurrent && p.IsOpenPrimary()
	return status
}

// LastDrop returns the Raft index at which a table with the given name in storage was last dropped, or 0.
func (e *Evaluator) LastDrop(table string) uint64 { return e.drops.byName[table] }
