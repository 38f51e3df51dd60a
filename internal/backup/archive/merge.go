package archive

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Merging
//
// Suppose that the full backup has partition 3 at entry 900, and that the last entry before the moment is 1,500. The
// merge first stores the last change of each key up to 1,500. It then copies the backup, without the rows that have a
// change after 900, and appends those changes as further rows. The restore thus writes each key once, however often it
// has changed. A state machine keeps its snapshot, and gets the later commands.

// mergedChunkBytes is the size of the rows at which a merged chunk is complete.
const mergedChunkBytes = 512 << 10

// SourceReader calls visit for each chunk of the tables in the file of a source, and stops at the first error.
type SourceReader func(source Source, visit func(*tablebackup.Chunk) error) error

// Moment is the state of a cluster at one time. It is not safe for concurrent use.
type Moment struct {
	// Time is the moment, ClusterID is that of the cluster, and FullBackup is the source from which the restore starts.
	Time       time.Time
	ClusterID  string
	FullBackup Source
	// Revision is as in Response.
	Revision uint64

	span placedSpan
	// selected has the names of the tables to restore, or is empty for all.
	selected []string
	// exported has the names of those that existed at the moment. Export sets it.
	exported   map[string]bool
	changes    *scratch
	partitions []mergedPartition
	// before is the last catalog from before the moment, and after is one that has all tables of the changes.
	before, after Catalog
	// machineVersions has an element for each table with a change. For a machine, it is the highest of its commands.
	machineVersions map[string]int
	// omitted is the earliest time at which a write can have been acknowledged that the moment lacks.
	omitted time.Time
}

// mergedPartition is the progress of a merge in one partition.
type mergedPartition struct {
	source int // an index in span.Sources
	// isPast means that an entry has followed the moment. All later ones do, even if their times say otherwise.
	isPast bool
	// before and after are the readings around the moment. The archive has none after it if the clock has run evenly.
	before, after reading
	// lastClock is that of the last entry before the moment.
	lastClock time.Duration
	// snapshots has the complete ones of the source, by the name of their machine. That of the tables has the name "".
	snapshots map[string]tablebackup.Snapshot
}

// clockAt returns the partition's clock at the moment. It errs on the early side, so no key expires too soon.
func (p *mergedPartition) clockAt(moment time.Time) time.Duration {
	if p.after.Latest.IsZero() {
		return max(p.lastClock, p.before.Clock+moment.Sub(p.before.Latest))
	}
	return max(p.lastClock, p.after.Clock-p.after.Latest.Sub(moment), min(p.before.Clock, p.after.Clock))
}

// Moment reads the changes that lead to a time, for the selected tables or else for all. The time may be up to MaxLoss
// after the end of the archive, unless that ends in a gap. For any other that has no period, the error names the
// nearest ones that do. The caller must call Close after success.
func (x *Index) Moment(ctx context.Context, at time.Time, selected []string) (_ *Moment, err error) {
	timeline := x.Timeline(selected...)
	m := &Moment{Time: at, selected: selected, machineVersions: make(map[string]int)}
	var refusal error
	if m.span, refusal = timeline.find(at); refusal != nil {
		m.Time = timeline.endMeantBy(at)
		if m.span, err = timeline.find(m.Time); err != nil {
			return nil, err
		}
	}
	m.ClusterID, m.FullBackup, m.omitted = m.span.file.ClusterID, m.span.Sources[0], m.Time
	if m.changes, err = openScratch(); err != nil {
		return nil, err
	}
	err = x.replay(ctx, m.span, m.span, func(state *State, round *Round) error { return m.addRound(ctx, state, round) })
	if err == nil && timeline.isJustAfterEnd(at) && at.Sub(m.omitted) > MaxLoss {
		err = refusal // The end keeps the promise for its own time, but not for the later one.
	}
	if err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// Resolve returns the Time that the Moment for the same arguments has. Unlike that, it is quick.
func (x *Index) Resolve(at time.Time, selected []string) time.Time {
	timeline := x.Timeline(selected...)
	if _, err := timeline.find(at); err != nil {
		return timeline.endMeantBy(at)
	}
	return at
}

// Close removes the temporary files.
func (m *Moment) Close() { m.changes.close() }

func (m *Moment) isSelected(table string) bool {
	return len(m.selected) == 0 || slices.Contains(m.selected, table)
}

func (m *Moment) addRound(ctx context.Context, state *State, round *Round) error {
	if m.partitions == nil {
		m.before, m.after = state.Catalog, state.Catalog
		m.partitions = make([]mergedPartition, len(state.Partitions))
		for i, p := range state.Partitions {
			m.partitions[i] = mergedPartition{
				source: sourceOf(m.span.Sources, i), before: p.Reading,
				snapshots: make(map[string]tablebackup.Snapshot),
			}
		}
	}
	number := state.Rounds + 1
	// Times from before a step of the archiver's clock say nothing, but those rounds precede the span.
	precedesMoment := func(t time.Time) bool { return number < m.span.Stepped || !t.After(m.Time) }
	m.Revision = max(state.Revision, round.Revision)
	if round.Catalog != nil {
		m.after = *round.Catalog
	}
	if precedesMoment(round.End) {
		m.before = m.after
	}
	for i := range round.Pages {
		page := &round.Pages[i]
		p := &m.partitions[page.Partition]
		if reading := round.readingOf(page); precedesMoment(reading.Latest) {
			p.before = reading
		} else if p.after.Latest.IsZero() {
			p.after = reading
		}
		if number <= m.span.Sources[p.source].After {
			continue // A loss may have undone these entries.
		}
		for entry, err := range tablebackup.UnpackLog(page.Entries) {
			if p.isPast = p.isPast || !precedesMoment(round.timeOf(page, entry)); err == nil && p.isPast {
				m.omitted = earlier(m.omitted, state.earliestTimeOf(page, entry))
				break
			}
			if err := cmp.Or(err, ctx.Err(), m.addEntry(page.Partition, entry)); err != nil {
				return err
			}
		}
	}
	if round.IsComplete && number >= m.span.First && !round.Start.Before(m.Time) {
		return errLastRound
	}
	return nil
}

func (m *Moment) addEntry(partition int, entry tablebackup.LogEntry) error {
	m.partitions[partition].lastClock = entry.Clock
	for _, change := range entry.Changes {
		if !m.isSelected(change.Table) {
			continue
		}
		m.machineVersions[change.Table] = max(m.machineVersions[change.Table], change.MachineVersion)
		stored := storedChange{Change: change, partition: partition, index: entry.Index, clock: entry.Clock}
		if err := m.changes.put(stored); err != nil {
			return err
		}
	}
	return nil
}

// tables returns the selected tables as they were at the moment. The catalog may be up to a round older than the
// changes, which show whether a table was created or a machine upgraded since.
func (m *Moment) tables() (tables []topology.Table) {
	for _, table := range m.after.Tables {
		version, hasChanges := m.machineVersions[table.Name]
		old := m.before.table(table.Name)
		if !m.isSelected(table.Name) || (old == nil && !hasChanges) {
			continue
		}
		if old != nil {
			table = *old
		}
		table.Version = max(table.Version, version)
		tables = append(tables, table)
	}
	return tables
}

// HasTable reports whether a selected table or state machine existed at the moment.
func (m *Moment) HasTable(name string) bool { return Catalog{Tables: m.tables()}.table(name) != nil }

// Export passes the chunks of the moment to emit, as an export at that time would have had them. It may be called once.
func (m *Moment) Export(ctx context.Context, read SourceReader, emit func(*tablebackup.Chunk) error) error {
	last := &tablebackup.Chunk{
		Format: tablebackup.Version, Revision: m.Revision,
		Catalog: &tablebackup.Catalog{Tables: m.tables(), Hash: m.after.Hash},
	}
	m.exported = make(map[string]bool) // The sources may also have tables that were dropped since.
	for _, table := range last.Catalog.Tables {
		m.exported[table.Name] = true
	}
	for i, source := range m.span.Sources {
		var gaps []tablebackup.Gap
		err := read(source, func(chunk *tablebackup.Chunk) error {
			if chunk.Catalog != nil {
				gaps = chunk.Catalog.Gaps
			}
			if err := m.filterChunk(i, chunk); err != nil || len(chunk.Parts) == 0 {
				return err
			}
			return emit(chunk)
		})
		if err != nil {
			return err
		}
		m.addGaps(last.Catalog, i, gaps)
	}
	out := mergedOutput{emit: emit, nextID: math.MaxUint64}
	for _, table := range last.Catalog.Tables {
		export := m.exportRows
		if table.Options.StateMachine {
			export = m.exportCommands
		}
		if err := export(ctx, &table, last.Catalog, &out); err != nil {
			return err
		}
	}
	for i := range m.partitions {
		last.Clock = max(last.Clock, m.partitions[i].clockAt(m.Time))
	}
	return emit(last)
}

// filterChunk removes what the moment takes from a later source or from the changes, and ages the other rows.
func (m *Moment) filterChunk(source int, chunk *tablebackup.Chunk) error {
	chunk.Catalog = nil
	chunk.Parts = slices.DeleteFunc(chunk.Parts, func(part tablebackup.Part) bool {
		index, machine := part.Snapshot.Partition, part.Snapshot.Machine.Name
		isKnown := 0 <= index && index < len(m.partitions)
		return !isKnown || m.partitions[index].source != source || (machine != "" && !m.exported[machine])
	})
	for i := range chunk.Parts {
		part := &chunk.Parts[i]
		p := &m.partitions[part.Snapshot.Partition]
		if part.Last {
			p.snapshots[part.Snapshot.Machine.Name] = part.Snapshot
		}
		var kept tablebackup.Packer
		var lookupErr error
		now := p.clockAt(m.Time)
		err := tablebackup.Unpack(part.Entries, func(row tablebackup.Entry) {
			if !m.exported[row.Table] || lookupErr != nil {
				return
			}
			var change storedChange
			if _, hasChanges := m.machineVersions[row.Table]; hasChanges {
				change, lookupErr = m.changes.get(row.Table, row.Key)
			}
			if row, isAlive := rowAt(row, part.Snapshot.Clock, now); isAlive && change.index <= part.Snapshot.Index {
				kept.Add(row)
			}
		})
		if err := cmp.Or(err, lookupErr); err != nil {
			return err
		}
		part.Entries = kept.Bytes()
	}
	return nil
}

// addGaps adds the incomplete machines of a source to the catalog, unless a later source has their partitions.
func (m *Moment) addGaps(catalog *tablebackup.Catalog, source int, gaps []tablebackup.Gap) {
	isElsewhere := func(index int) bool {
		return index < 0 || index >= len(m.partitions) || m.partitions[index].source != source
	}
	for _, gap := range gaps {
		gap.Partitions = slices.DeleteFunc(gap.Partitions, isElsewhere)
		gap.Differing = slices.DeleteFunc(gap.Differing, isElsewhere)
		if len(gap.Partitions)+len(gap.Differing) > 0 && m.exported[gap.Machine.Name] {
			catalog.Gaps = append(catalog.Gaps, gap)
		}
	}
}

// mergedOutput emits the chunks that no source has.
type mergedOutput struct {
	emit func(*tablebackup.Chunk) error
	// nextID counts down. The snapshots of the sources have random IDs.
	nextID uint64
}

func (o *mergedOutput) newID() uint64 {
	o.nextID--
	return o.nextID
}

func (o *mergedOutput) emitPart(part tablebackup.Part) error {
	return o.emit(&tablebackup.Chunk{Format: tablebackup.Version, Parts: []tablebackup.Part{part}})
}

// exportRows emits the rows of a table that were written after the snapshots.
func (m *Moment) exportRows(
	ctx context.Context, table *topology.Table, _ *tablebackup.Catalog, out *mergedOutput,
) error {
	snapshot := tablebackup.Snapshot{ID: out.newID(), Count: 1}
	var rows tablebackup.Packer
	err := m.changes.each(table.Name, func(c storedChange) error {
		p := &m.partitions[c.partition]
		row, isAlive := rowAt(c.Entry, c.clock, p.clockAt(m.Time))
		if c.Kind == tablebackup.ChangePut && c.index > p.snapshots[""].Index && isAlive {
			rows.Add(row)
		}
		if len(rows.Bytes()) < mergedChunkBytes {
			return ctx.Err()
		}
		part := tablebackup.Part{Snapshot: snapshot, Entries: rows.Bytes()}
		rows = tablebackup.Packer{}
		return out.emitPart(part)
	})
	if err != nil {
		return err
	}
	return out.emitPart(tablebackup.Part{Snapshot: snapshot, Entries: rows.Bytes(), Last: true})
}

// exportCommands emits the commands that follow the snapshots of a machine. One that is younger than a source starts
// from an empty state.
func (m *Moment) exportCommands(
	ctx context.Context, table *topology.Table, catalog *tablebackup.Catalog, out *mergedOutput,
) error {
	for index := range m.partitions {
		snapshots := m.partitions[index].snapshots
		if _, found := snapshots[table.Name]; found {
			continue
		}
		snapshots[table.Name] = tablebackup.Snapshot{
			ID: out.newID(), Partition: index, Count: len(m.partitions), Machine: tablebackup.MachineOf(table),
		}
		empty := tablebackup.Part{Snapshot: snapshots[table.Name], Archive: m.after.EmptyMachine, Last: true}
		if err := out.emitPart(empty); err != nil {
			return err
		}
	}
	var part tablebackup.Part
	flush := func() error {
		full := part
		if part = (tablebackup.Part{}); len(full.Commands) == 0 {
			return nil
		}
		return out.emitPart(full)
	}
	err := m.changes.each(table.Name, func(c storedChange) error {
		snapshot := m.partitions[c.partition].snapshots[table.Name]
		lacksState := func(gap tablebackup.Gap) bool {
			return gap.Machine.Name == table.Name && slices.Contains(gap.Partitions, c.partition)
		}
		if c.Revision <= snapshot.Index || slices.ContainsFunc(catalog.Gaps, lacksState) {
			return ctx.Err()
		}
		command := tablebackup.AppendCommand(nil, c.Revision, c.Value)
		if part.Snapshot != snapshot || len(part.Commands)+len(command) > tablebackup.MaxCommandBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		part.Snapshot, part.Commands = snapshot, append(part.Commands, command...)
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}
