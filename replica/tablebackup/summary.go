package tablebackup

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Size is a number of keys, and the total length of their names and values.
type Size struct {
	Keys  int64 `json:"keys"`
	Bytes int64 `json:"bytes"`
}

func (s Size) plus(other Size) Size {
	return Size{Keys: s.Keys + other.Keys, Bytes: s.Bytes + other.Bytes}
}

// TableSummary is a table with the size that a restore writes. It includes keys that have expired since the backup.
//
// A state machine has no Keys, and its Bytes are those of its archives and its commands. Its Partitions are those of
// the source when the last archive was made.
type TableSummary struct {
	topology.Table
	Size
	// FirstPartitions is the number of partitions when a machine's first archive was made. It is below Partitions if
	// the source was split during the backup.
	FirstPartitions int `json:"first_partitions,omitempty"`
	// Commands is the number of commands and upgrades that a machine applies after its archives.
	Commands int64 `json:"commands,omitempty"`
}

// Summary describes an export. Its memory does not depend on the number of keys. Call Add for all chunks in order,
// and only then the other methods. It is not safe for concurrent use.
type Summary struct {
	// Restoring and Gaps are those of the Catalog at the end of the export.
	Restoring []string
	Gaps      []Gap

	revision uint64
	clock    time.Duration
	hash     string
	tables   map[string]topology.Table
	// hasClocks reports whether a snapshot has had a Clock. Exports have those since release 0.1.0.
	hasClocks bool
	// archives has the complete snapshots of the state machines.
	archives map[Machine][]archive
	// replays has an element for each of those, by Snapshot.ID.
	replays map[uint64]*replay
	// droppedAt has the Raft index of each drop during the export.
	droppedAt map[string]uint64
	// complete has the IDs of the complete snapshots.
	complete map[uint64]bool
	// sizes covers the complete snapshots, by Snapshot.Version and table.
	sizes map[uint64]map[string]Size
	// pendingSizes and pendingBytes cover the keys and the archive in the parts so far of the snapshot pendingID.
	pendingID    uint64
	pendingBytes int64
	pendingSizes map[string]Size
}

// NewSummary returns the summary of an export without chunks.
func NewSummary() *Summary {
	return &Summary{
		tables: make(map[string]topology.Table), droppedAt: make(map[string]uint64), complete: make(map[uint64]bool),
		sizes: make(map[uint64]map[string]Size), pendingSizes: make(map[string]Size),
		archives: make(map[Machine][]archive), replays: make(map[uint64]*replay),
	}
}

// Add reads the next chunk. It returns an error if an entry is malformed, an archive has a gap, or commands
// do not continue a complete archive.
func (s *Summary) Add(chunk *Chunk) error {
	s.revision = max(s.revision, chunk.Revision)
	s.clock = max(s.clock, chunk.Clock)
	if catalog := chunk.Catalog; catalog != nil {
		s.Restoring, s.Gaps, s.hash = catalog.Restoring, catalog.Gaps, catalog.Hash
		for _, dropped := range catalog.Dropped {
			s.droppedAt[dropped.Name] = dropped.Index
			delete(s.tables, dropped.Name)
		}
		for _, table := range catalog.Tables {
			s.tables[table.Name] = table
		}
	}
	for _, part := range chunk.Parts {
		s.hasClocks = s.hasClocks || part.Snapshot.Clock != 0
		if err := s.addPart(part); err != nil {
			return err
		}
	}
	return nil
}

func (s *Summary) addPart(part Part) error {
	if len(part.Commands) > 0 {
		return s.addCommands(part)
	}
	if part.Snapshot.ID != s.pendingID {
		s.pendingID, s.pendingBytes = part.Snapshot.ID, 0
		clear(s.pendingSizes)
	}
	if part.Snapshot.Machine.Name != "" {
		return s.addPiece(part)
	}
	err := Unpack(part.Entries, func(e Entry) {
		s.pendingSizes[e.Table] = s.pendingSizes[e.Table].plus(Size{Keys: 1, Bytes: int64(len(e.Key) + len(e.Value))})
	})
	if err != nil || !part.Last {
		return err
	}
	s.complete[part.Snapshot.ID] = true
	sizes := s.sizes[part.Snapshot.Version]
	if sizes == nil {
		sizes = make(map[string]Size)
		s.sizes[part.Snapshot.Version] = sizes
	}
	for table, size := range s.pendingSizes {
		sizes[table] = sizes[table].plus(size)
	}
	clear(s.pendingSizes)
	return nil
}

// isCurrent reports whether the keys that a snapshot has for a name belong to the table in the final catalog.
func (s *Summary) isCurrent(table string, snapshotVersion uint64) bool {
	return s.droppedAt[table] <= snapshotVersion
}

// Tables returns the tables and the state machines that existed at the end of the export, sorted by name.
func (s *Summary) Tables() []TableSummary {
	tables := make([]TableSummary, 0, len(s.tables))
	for _, name := range slices.Sorted(maps.Keys(s.tables)) {
		table := TableSummary{Table: s.tables[name]}
		if s.clock != 0 && !s.hasClocks && table.Format.GoNames == nil {
			table.Format = table.Format.WithUnknownGoNames()
		}
		for snapshotVersion, sizes := range s.sizes {
			if s.isCurrent(name, snapshotVersion) {
				table.Size = table.plus(sizes[name])
			}
		}
		if table.Options.StateMachine {
			table.summarize(s.archives[MachineOf(&table.Table)], s.replays)
		}
		tables = append(tables, table)
	}
	return tables
}
