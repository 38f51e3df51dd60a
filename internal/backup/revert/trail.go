package revert

import (
	"cmp"
	"context"
	"encoding/binary"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Trail is what a list knows of a row after a change has deleted it. A revert continues from there; see history.go.
type Trail struct {
	_ struct{} `cbor:",toarray"`
	// Archive is the absolute path of the directory. It need not be UTF-8.
	Archive []byte
	// Incarnation is the incarnationOf the table.
	Incarnation uint64
	// Next is the revision of the row's first later change that the archive had, or 0.
	Next uint64
	// The archive had the log of the row's partition without a gap, from the change to Through.
	Partition, Partitions int
	Through               position
}

// position is a tablebackup.Position. It is a type of its own, because lines outlast a release.
type position struct {
	_            struct{} `cbor:",toarray"`
	Epoch, Index uint64
}

func positionOf(p tablebackup.Position) position { return position{Epoch: p.Epoch, Index: p.Index} }

// compare takes the epoch first, because a log that has lost entries uses their indexes again.
func (p position) compare(other position) int {
	return cmp.Or(cmp.Compare(p.Epoch, other.Epoch), cmp.Compare(p.Index, other.Index))
}

func (p position) precedes(other position) bool { return p.compare(other) < 0 }

// incarnationOf returns a number that changes when a restore or a drop replaces all rows, which no log shows.
func incarnationOf(table *topology.Table) uint64 { return max(table.Created, table.RestoredAt) }

// shard is one of a number of partitions.
type shard struct{ partition, count int }

// Trails finds the trails of the changes in a list. For the first change that needs one, it reads the archive from the
// start of the list to its end. It is not safe for concurrent use.
type Trails struct {
	index  *archive.Index
	dir    string
	tables []string
	since  time.Time

	// revisions is nil until the archive is read. It has an index in stretches for each change.
	revisions *archive.Scratch
	// stretches has the parts of the logs that have no gap. Next and Incarnation are not set.
	stretches []Trail
}

// NewTrails returns the trails for the changes that some tables have had since a time, according to the index of a
// directory. The caller must call Close.
func NewTrails(index *archive.Index, dir string, tables []string, since time.Time) *Trails {
	return &Trails{index: index, dir: dir, tables: tables, since: since}
}

// Close removes the temporary files.
func (t *Trails) Close() {
	if t.revisions != nil {
		t.revisions.Close()
	}
}

// Find returns the trail of a change. That is nil if the change has left a row, or if the archive cannot tell.
func (t *Trails) Find(ctx context.Context, change archive.RowChange) (trail *Trail, _ error) {
	if change.New != nil {
		return nil, nil
	}
	if t.revisions == nil {
		if err := t.readArchive(ctx); err != nil {
			return nil, err
		}
	}
	row := rowID{table: change.Table.Name, key: string(change.Key)}
	for item, err := range t.revisions.Ascend(spaceHistory.key().row(row), key{}.number(change.Revision)) {
		if err != nil {
			return nil, err
		}
		switch revision := binary.BigEndian.Uint64(item.Suffix); {
		case revision == change.Revision:
			trail = new(t.stretches[binary.BigEndian.Uint64(item.Value)])
			trail.Incarnation = incarnationOf(change.Table)
		case trail != nil:
			trail.Next = revision
			return trail, nil
		default:
			return nil, nil
		}
	}
	return trail, nil
}

func (t *Trails) readArchive(ctx context.Context) error {
	dir, err := filepath.Abs(t.dir)
	if err != nil {
		return err
	}
	if t.revisions, err = archive.OpenScratch(); err != nil {
		return err
	}
	current := make(map[shard]int) // indexes in t.stretches
	isEarlyEnough := func(start archive.LogStart) bool { return start.Time.Before(t.since) }
	isListed := func(table string) bool { return slices.Contains(t.tables, table) }
	return t.index.ReadLogs(ctx, "", isEarlyEnough, func(page *archive.LogPage) error {
		log := shard{partition: page.Partition, count: page.Partitions}
		if page.Gap != "" {
			delete(current, log)
			return nil
		}
		i, found := current[log]
		if !found || t.stretches[i].Through != positionOf(page.After) {
			stretch := Trail{Archive: []byte(dir), Partition: log.partition, Partitions: log.count}
			i, t.stretches = len(t.stretches), append(t.stretches, stretch)
		}
		current[log], t.stretches[i].Through = i, positionOf(page.Through)
		return storeRevisions(t.revisions, &page.Page, isListed, key{}.number(uint64(i))) //#nosec G115 -- an index
	})
}

// storeRevisions stores a value under the row and the revision of each change that a page has for a listed table.
func storeRevisions(store *archive.Scratch, page *tablebackup.Page, isListed func(string) bool, value []byte) error {
	for entry, err := range tablebackup.UnpackLog(page.Entries) {
		if err != nil {
			return err
		}
		for _, c := range entry.Changes {
			if !isListed(c.Table) {
				continue
			}
			row := rowID{table: c.Table, key: string(c.Key)}
			if err := store.Set(spaceHistory.key().row(row).number(c.Revision), value); err != nil {
				return err
			}
		}
	}
	return nil
}
