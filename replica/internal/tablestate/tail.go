package tablestate

import (
	"bytes"
	"cmp"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Reading the log
//
// A backup that follows the cluster needs every change of every table. Suppose that it has read up to entry 900, and
// that the primary has applied entry 950. An OpReadLog takes the entries 901 to 950 from the log in memory, and is
// complete. Entries are immutable, so the driver decodes them outside the engine; see Tail.
//
// A slow reader costs no memory. The catch-up log keeps older entries for it on disk; see replication/readers.go. One
// that comes too late even for that learns that there is a gap, and where the log ends now. It then exports the
// partition again.
//
// A primary that was copied at entry 920 has no log before that. Its StatusCompacted names the end of its log, and the
// sender asks the other replicas for the entries up to there.
//
// Damage does not stop a read. It concerns storage, and each entry holds the exact bytes of its changes.

const (
	// TailPageBytes is the size of a response to OpReadLog, unless it is part of an OpReadLogs.
	TailPageBytes = 256 << 10
	// changeOverhead exceeds what a change adds to a response, apart from its table, its key and its value.
	changeOverhead = 72
)

// The reasons for a gap, for an operator.
const (
	gapNoPosition      = "the backup has no position in the log yet"
	gapLostEntries     = "the partition has lost changes that the backup has read"
	gapLostKeys        = "the partition has discarded lost keys"
	gapRemovedCommands = "an operator has removed commands of a state machine"
)

// readLogOfPrimary handles an OpReadLog without Request.Through.
func (e *Evaluator) readLogOfPrimary(op *Operation) {
	if e.awaitAcknowledged(op) {
		return
	}
	p, after := op.partition, op.Request.After
	precedesDiscard := p.Repair().PrecedesDiscard(after)
	if precedesDiscard && p.Repair().IsDiscarding() { // Keys would still disappear after the end of the gap.
		e.fail(op, protocol.StatusOverloaded, "the partition is discarding its lost keys")
		return
	}
	end := p.Applied().Position
	op.Response = protocol.Response{Position: end, Clock: p.primary.clock}
	switch {
	case after == (replog.Position{}):
		op.Response.Message = gapNoPosition
	case precedesDiscard:
		op.Response.Message = gapLostKeys
	case after.Index < p.Oldest():
		op.Response.Status = protocol.StatusCompacted
		op.Response.Message = e.describeShortLog()
	case !p.Has(after) || after.Index > end.Index:
		op.Response.Message = gapLostEntries
	default:
		op.Tail = p.tail(&op.Request, end)
	}
	e.complete(op)
}

// readLogOfReplica handles an OpReadLog with Request.Through. It never responds with an empty page.
func (e *Evaluator) readLogOfReplica(op *Operation) {
	p, after, through := op.partition, op.Request.After, op.Request.Through
	// Either condition proves that the applied entries up to Through are those of the primary.
	agreesWithPrimary := p.Has(through) || p.Applied().Epoch == through.Epoch
	switch {
	case after.Index < p.Oldest() || after.Index >= through.Index:
		e.fail(op, protocol.StatusCompacted, e.describeShortLog())
	case !agreesWithPrimary || p.Applied().Index <= after.Index:
		e.fail(op, protocol.StatusRedirect, "the replica on node "+e.nodeID+" is behind")
	case !p.Has(after):
		op.Response = protocol.Response{Position: through, Message: gapLostEntries}
		e.complete(op)
	default:
		op.Tail = p.tail(&op.Request, through)
		e.complete(op)
	}
}

func (e *Evaluator) describeShortLog() string {
	return "the log on node " + e.nodeID + " does not reach back that far"
}

// tail returns the first applied entries between the position of a request and end, or nil if there are none. The
// replica must have that position.
func (p *partition) tail(request *protocol.Request, end replog.Position) *Tail {
	after, through := request.After.Index, min(end.Index, p.Applied().Index)
	if after >= through {
		return nil
	}
	e := p.evaluator
	return &Tail{
		excerpt: p.Excerpt(after, through, cmp.Or(request.ValueLimit, TailPageBytes)),
		end:     end, span: e.node.Layout().Span(p.Index()), wallTime: e.wallTime,
	}
}

// Tail has consecutive applied entries of a partition. It is immutable, and may be used concurrently with the engine.
type Tail struct {
	// excerpt is not empty.
	excerpt catchup.Excerpt
	// end is the primary's applied position.
	end replog.Position
	// span has the partition's keys. Entries before a split also have keys of the other child.
	span     kv.Span
	wallTime time.Duration
}

// LoggedChange is a change to a record, or a command of a state machine. Its slices must not be modified.
type LoggedChange struct {
	// Index and Clock are those of the entry.
	Index uint64
	Clock time.Duration
	// Table is a name in storage. Key is nil for a command.
	Table, Key []byte
	// Record has no Name. Its Remaining counts from Clock, unless it has a wall-clock Deadline. For a command, Revision
	// is the index and Value is the stored form.
	Record protocol.Record
	// IsCommand includes an upgrade. MachineVersion is then format.Command.Version.
	IsCommand      bool
	MachineVersion int
}

// Bytes returns about the size of the entries.
func (t *Tail) Bytes() int { return t.excerpt.Bytes() }

// Read calls visit for the changes of whole entries, oldest first. Only the first entry may exceed maxBytes. It sets
// Position, More, ReadIndex and Message in the response of the OpReadLog.
//
// A page ends before an entry that removes commands. The next page is then a gap, because no change describes that.
// Likewise, it ends before an entry that it cannot read from the files, and the next one is StatusCompacted.
func (t *Tail) Read(files catchup.Files, maxBytes int, response *protocol.Response, visit func(LoggedChange)) {
	var changes []LoggedChange
	isFirst := true
	for entry, err := range t.excerpt.Entries(files) {
		if err != nil {
			if isFirst {
				response.Status, response.Position = protocol.StatusCompacted, t.end
				response.Message = "reading the catch-up log failed: " + err.Error()
			}
			return
		}
		if isFirst && len(entry.Data) == 0 {
			response.ReadIndex = entry.Index
		}
		var removesCommands bool
		changes, removesCommands = t.appendChanges(changes[:0], entry)
		if removesCommands && isFirst {
			response.Position, response.More, response.Message = t.end, false, gapRemovedCommands
		}
		for _, change := range changes { // Packed changes take far more room than their entries.
			maxBytes -= changeOverhead + len(change.Table) + len(change.Key) + len(change.Record.Value)
		}
		if removesCommands || (maxBytes < 0 && !isFirst) {
			return
		}
		for _, change := range changes {
			visit(change)
		}
		response.Position, response.More, isFirst = entry.Position, entry.Position != t.end, false
	}
}

// appendChanges appends the changes of one entry to an empty slice.
func (t *Tail) appendChanges(changes []LoggedChange, entry replog.Entry) (_ []LoggedChange, removesCommands bool) {
	r := format.ReadEntry(entry.Data)
	now := format.Clocks{format.PartitionClock: r.Clock, format.WallClock: t.wallTime}
	addRecord := func(c format.Change) {
		table, key, isRecord := bytes.Cut(format.QualifiedNameOf(c.Key), []byte{0})
		if !isRecord {
			return
		}
		record := c.Record().Export(now)
		record.Revision, record.Expired = r.Revision, c.Kind == format.ChangeExpire
		changes = append(changes,
			LoggedChange{Index: entry.Index, Clock: r.Clock, Table: table, Key: key, Record: record})
	}
	for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
		switch {
		case c.ConcernsCommandLog() && c.IsDiscard():
			return nil, true
		case !t.span.Contains(c.Key):
		case c.ConcernsCommandLog():
			if command, ok := c.Command(); ok && command.Kind != protocol.LogResults {
				changes = append(changes, LoggedChange{
					Index: entry.Index, Clock: r.Clock, Table: format.OwnerOf(c.Key),
					Record:    protocol.Record{Revision: command.Index, Value: c.Stored()},
					IsCommand: true, MachineVersion: command.Version,
				})
			}
		case c.Kind == format.ChangePacked:
			unpacked, _, _ := c.Unpack() // A Builder has packed it, and checksums protect the log.
			for _, superseded := range unpacked {
				addRecord(superseded)
			}
		default:
			addRecord(c)
		}
	}
	numberSupersededInLog(changes)
	return changes, false
}

// numberSupersededInLog is numberSuperseded for the changes of all tables.
func numberSupersededInLog(changes []LoggedChange) {
	for i := len(changes) - 2; i >= 0; i-- {
		change, next := &changes[i], &changes[i+1]
		if !change.IsCommand && bytes.Equal(change.Key, next.Key) && bytes.Equal(change.Table, next.Table) {
			change.Record.Revision = next.Record.Revision - 1
		}
	}
}
