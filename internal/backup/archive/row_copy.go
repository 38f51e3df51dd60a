package archive

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// rowCopy has the rows of some tables as they are in one round after another. It keeps them in temporary files.
//
// Suppose that round 50 skips entries of partition 3, and that the export after round 52 ends that gap. The copy then
// forgets the rows of partition 3 in round 50, and reads them from that export before round 53. The other partitions
// are not affected.
type rowCopy struct {
	scratch *scratch
	// tables has an element for each partition of each table.
	tables map[string][]rowSet
	// sources has the sources that the rounds have not reached yet, ordered by Source.After.
	sources []spanSource
	// sets counts the names in the scratch.
	sets int
}

// rowSet stands for the rows of one table in one partition. The zero value means that they are unknown.
type rowSet struct {
	// name takes the place of the table's in the scratch. No other set has it, so forgotten rows need no deletion.
	name string
	// snapshot is the index of the last entry that the source has had.
	snapshot uint64
}

// precedes reports whether the rows are known, and their source lacks the entry with an index.
func (r rowSet) precedes(index uint64) bool { return r.name != "" && r.snapshot < index }

// spanSource is a source with the first span that has it. The span's faults show what has happened during the export.
type spanSource struct {
	Source
	span span
}

// openRowCopy returns a copy for the rounds from the full backup of the first span. The caller must call close after
// success.
func openRowCopy(tables []string, spans []placedSpan) (_ *rowCopy, err error) {
	c := &rowCopy{tables: make(map[string][]rowSet)}
	for _, name := range tables {
		c.tables[name] = nil
	}
	isAdded := make(map[string]bool)
	for _, s := range spans {
		for _, source := range s.Sources {
			if s.hasSources() && !isAdded[source.File] {
				c.sources, isAdded[source.File] = append(c.sources, spanSource{Source: source, span: s.span}), true
			}
		}
	}
	slices.SortStableFunc(c.sources, func(a, b spanSource) int { return cmp.Compare(a.After, b.After) })
	c.scratch, err = openScratch()
	return c, err
}

func (c *rowCopy) close() { c.scratch.close() }

// prepare reads the sources that precede a round, and forgets the rows that the round's entries do not continue.
func (c *rowCopy) prepare(state *State, round *Round, read SourceReader) error {
	for name, sets := range c.tables {
		if len(sets) != len(state.Partitions) {
			c.tables[name] = make([]rowSet, len(state.Partitions))
		}
	}
	for ; len(c.sources) > 0 && c.sources[0].After <= state.Rounds; c.sources = c.sources[1:] {
		if err := c.load(c.sources[0], read); err != nil {
			return err
		}
	}
	for name, sets := range c.tables {
		hasEvent := slices.ContainsFunc(round.Tables, func(event tableEvent) bool { return event.Name == name })
		if hasEvent || round.Interruption != "" {
			c.tables[name] = nil
			continue
		}
		for _, partition := range round.Lost {
			sets[partition] = rowSet{}
		}
		for i := range round.Pages {
			if page := &round.Pages[i]; page.Gap != "" {
				sets[page.Partition] = rowSet{}
			}
		}
	}
	return nil
}

// load takes the unknown rows from a source, as far as the rounds continue it. It reads the file only if there are any.
func (c *rowCopy) load(source spanSource, read SourceReader) error {
	// wanted has the names of the tables to take from each partition.
	wanted, all := make(map[int][]string), source.span.Sources
	for name, sets := range c.tables {
		for partition, set := range sets {
			isNewest := set.name == "" && all[sourceOf(all, partition)].File == source.File
			if isNewest && !source.span.lacks(name, partition) {
				wanted[partition] = append(wanted[partition], name)
			}
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	// Only its last part shows that a snapshot is complete, so each one gets sets of its own.
	pending := make(map[uint64]map[string]rowSet)
	return read(source.Source, func(chunk *tablebackup.Chunk) error {
		for i := range chunk.Parts {
			part := &chunk.Parts[i]
			snapshot := part.Snapshot
			if snapshot.Machine.Name != "" || len(wanted[snapshot.Partition]) == 0 {
				continue
			}
			if pending[snapshot.ID] == nil {
				pending[snapshot.ID] = c.newSets(wanted[snapshot.Partition], snapshot.Index)
			}
			if err := c.putPart(pending[snapshot.ID], part); err != nil {
				return err
			}
			if part.Last {
				for name, set := range pending[snapshot.ID] {
					c.tables[name][snapshot.Partition] = set
				}
				delete(pending, snapshot.ID)
			}
		}
		return nil
	})
}

// newSets returns an empty set for each table.
func (c *rowCopy) newSets(tables []string, snapshot uint64) map[string]rowSet {
	sets := make(map[string]rowSet)
	for _, name := range tables {
		c.sets++
		sets[name] = rowSet{name: strconv.Itoa(c.sets), snapshot: snapshot}
	}
	return sets
}

func (c *rowCopy) putPart(sets map[string]rowSet, part *tablebackup.Part) (putErr error) {
	err := tablebackup.Unpack(part.Entries, func(row tablebackup.Entry) {
		if set, isWanted := sets[row.Table]; isWanted && putErr == nil {
			put := tablebackup.Change{Kind: tablebackup.ChangePut, Entry: row}
			putErr = c.put(set, storedChange{Change: put, clock: part.Snapshot.Clock})
		}
	})
	return cmp.Or(err, putErr)
}

// of returns the set with the rows of any table in a partition.
func (c *rowCopy) of(table string, partition int) rowSet {
	if sets := c.tables[table]; partition < len(sets) {
		return sets[partition]
	}
	return rowSet{}
}

// get is scratch.get for a row in a set.
func (c *rowCopy) get(set rowSet, table string, key []byte) (storedChange, error) {
	change, err := c.scratch.get(set.name, key)
	change.Table = table
	return change, err
}

// put is scratch.put for a row in a set.
func (c *rowCopy) put(set rowSet, change storedChange) error {
	change.Table = set.name
	return c.scratch.put(change)
}
