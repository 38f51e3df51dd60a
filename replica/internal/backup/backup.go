// Package backup exports and restores tables in the chunks that package tablebackup defines.
//
// An export reads a snapshot of one partition after another. Suppose that it has finished partitions 0 to 6, and has
// read half of partition 7 when that primary crashes. The snapshot is gone, so the export reads partition 7 again from
// the new primary, and the restore later skips the first half. Each chunk comes with a cursor that holds all other
// state, so any node can continue an export.
//
// A restore writes the entries to hidden tables as ordinary writes, so the target may have any number of partitions.
// It then publishes all of them in one commit. Package fsm describes the states of a restore.
//
// State machines take the same path, as archives in the place of entries; see machines.go. A backup that
// follows the cluster reads the logs of the partitions between two exports; see changes.go.
package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// A chunk gets no further part once it has chunkBytes, counting partOverhead for each part.
	chunkBytes   = 256 << 10
	partOverhead = 128
	// chunkTimeout limits the export of one chunk, and each step of its import.
	chunkTimeout = 30 * time.Second
	// importStepWrites is the number of partitions that one step of an import writes to at most.
	importStepWrites = 1024
	// chunkFillTime is the time after which a chunk gets no further page. Thousands of almost empty partitions
	// would otherwise take longer than the client waits.
	chunkFillTime = 2 * time.Second
)

// Host is what a Manager needs from its node.
type Host interface {
	attach.View
	attach.Control
}

// Machines is what a Manager needs from machine.Manager, which describes the methods.
type Machines interface {
	EmptyArchive(partitions int) []byte
	CheckReplayed(hidden *topology.Table, stored []byte) error
	LacksPrune(name string) bool
	TryRestore(context.Context, *topology.Topology) (refusal string, err error)
}

// Manager exports and imports the tables of the whole cluster. Its methods may be called concurrently.
type Manager struct {
	host     Host
	router   *router.Router
	machines Machines
	// lastRound says how each node has responded in the last round of any reader, or is nil.
	lastRound atomic.Pointer[map[string]nodeOutcome]
}

// NewManager returns a Manager that sends its requests through r.
func NewManager(host Host, r *router.Router, machines Machines) *Manager {
	return &Manager{host: host, router: r, machines: machines}
}

// Export returns the chunk at a cursor, and the next cursor. The first cursor and the one after the last chunk
// are empty. A call may be repeated. The error is ErrInvalid if the cursor is malformed.
//
// The cursor of a tablebackup.Selection starts an export of some partitions. That of a tablebackup.ChangesRequest
// returns a tablebackup.Changes, and no next cursor.
func (m *Manager) Export(ctx context.Context, cursor string) (data json.RawMessage, next string, err error) {
	request, err := tablebackup.ParseChangesCursor(cursor)
	if err != nil {
		return nil, "", fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	if request != nil {
		data, err = m.exportChanges(ctx, *request)
		return data, "", err
	}
	w, err := parseCursor(cursor)
	if err != nil {
		return nil, "", err
	}
	return m.exportChunk(ctx, w)
}

// exportChunk continues a walk for one chunk, and returns that and the next cursor.
func (m *Manager) exportChunk(ctx context.Context, w walk) (data json.RawMessage, next string, err error) {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	isFirst := w.FirstVersion == 0
	chunk := tablebackup.Chunk{Format: tablebackup.Version}
	started := time.Now()
	var ahead firstPages
	for size := 0; size < chunkBytes && !w.done() && (time.Since(started) < chunkFillTime || len(ahead) > 0); {
		if len(ahead) == 0 {
			ahead = w.readAhead(ctx, m.router, expectedParts(len(chunk.Parts), size))
		}
		if err := w.addPart(ctx, m.router, ahead, &chunk); err != nil {
			return nil, "", err
		}
		part := chunk.Parts[len(chunk.Parts)-1]
		size += partOverhead + len(part.Entries) + len(part.Archive)
		if w.done() {
			if err := m.host.WaitVersion(ctx, w.Version); err != nil {
				return nil, "", tableerr.Outcome(false, err)
			}
			w.startNextMachine(m.host.Topology())
			clear(ahead)
		}
	}
	if isFirst || w.done() {
		if chunk.Catalog, err = m.catalog(ctx, &w); err != nil {
			return nil, "", err
		}
	}
	data, err = json.Marshal(chunk)
	return data, w.cursor(), err
}

// catalog returns a catalog that is at least as new as all snapshots of the walk.
func (m *Manager) catalog(ctx context.Context, w *walk) (*tablebackup.Catalog, error) {
	if err := m.host.WaitVersion(ctx, w.Version); err != nil {
		return nil, tableerr.Outcome(false, err)
	}
	t := m.host.Topology()
	w.Version = t.Version
	if err := w.checkSelection(len(t.Partitions)); err != nil {
		return nil, err
	}
	catalog := &tablebackup.Catalog{Hash: t.Hash, Restoring: t.Restore.TableNames()}
	for _, table := range t.Tables {
		if table.RestoredAt > w.FirstVersion {
			// The partitions so far have the old keys, and the others the restored ones.
			return nil, fmt.Errorf("%w: a restore has replaced %s %q during the backup: make the backup again",
				topology.ErrConflict, table.Options.Kind(), table.Name)
		}
		if w.done() && w.isAhead(table) {
			continue // The machine was created a moment ago.
		}
		catalog.Tables = append(catalog.Tables, *table)
	}
	for _, gap := range w.Gaps {
		if record := t.Table(gap.Machine.Name); record != nil && tablebackup.MachineOf(record) == gap.Machine {
			catalog.Gaps = append(catalog.Gaps, gap) // Otherwise the machine was dropped during the backup.
		}
	}
	for _, dropped := range t.DroppedTables {
		if dropped.Index > w.FirstVersion {
			catalog.Dropped = append(catalog.Dropped, dropped)
		}
	}
	return catalog, nil
}
