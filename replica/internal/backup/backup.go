// Package backup exports and restores tables in chunks of JSON.
//
// An export scans one partition of one table after another, so it is not a snapshot. Its cursor holds all its
// state. Any node can therefore continue it, even after a failover or a split.
//
// A restore writes the entries as ordinary writes, so the target may have any number of partitions. The entries
// get new revisions. Applications use revisions as fencing tokens, so the restore first raises the revisions and
// the clocks of all partitions above those of the chunk.
package backup

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// Version is the value of Chunk.Format.
	Version = 1
	// A chunk gets no further page once it has chunkBytes, counting chunkEntryOverhead for each entry.
	chunkBytes         = 512 << 10
	chunkEntryOverhead = 64
	// chunkTimeout limits the export of one chunk, and each step of its import.
	chunkTimeout = 30 * time.Second
	// importStepWrites is the number of partitions that one step of an import writes to at most.
	importStepWrites = 1024
	// chunkFillTime is the time after which a chunk gets no further page. Thousands of almost empty partitions
	// would otherwise take longer than the client waits.
	chunkFillTime = 2 * time.Second
	// maxRestoredRevision leaves room for the revisions that follow a restore.
	maxRestoredRevision = 1 << 63
)

// Format describes the type and codec of a table's values, as codec.Typed does.
type Format interface {
	Schema() []byte
	Compatible(schema []byte) error
}

// Host is what a Manager needs from its node.
type Host interface {
	tablehost.View
	tablehost.Control
}

// Manager exports and imports the tables of the whole cluster. Its methods may be called concurrently.
type Manager struct {
	host   Host
	router *router.Router
	tables map[string]Format
}

// NewManager returns a Manager for the application's tables, which are indexed by name. The map must not change.
func NewManager(host Host, r *router.Router, tables map[string]Format) *Manager {
	return &Manager{host: host, router: r, tables: tables}
}

// Chunk holds some entries of one table. Durations are in nanoseconds.
type Chunk struct {
	Format int    `json:"format"`
	Table  string `json:"table"`
	Schema []byte `json:"schema"`
	// Revision and Clock are the highest that the chunk's partitions had issued, for any key of any table.
	Revision uint64        `json:"revision"`
	Clock    time.Duration `json:"clock"`
	Entries  []Entry       `json:"entries"`
}

// Entry is a key with its encoded value. TTL, Remaining and Deadline are as in protocol.Record.
type Entry struct {
	// Key is not a string, because JSON would change a key that is not UTF-8.
	Key       []byte        `json:"key"`
	Value     []byte        `json:"value"`
	TTL       time.Duration `json:"ttl,omitempty"`
	Remaining time.Duration `json:"remaining,omitempty"`
	Deadline  int64         `json:"deadline,omitempty"`
}

// Export returns the chunk at a cursor, and the next cursor. The first cursor and the one after the last chunk
// are empty. Each key has a value that it held during the export. The error is ErrInvalid if the cursor is
// malformed, or if a primary declares a table that this node does not.
func (m *Manager) Export(ctx context.Context, cursor string) (data json.RawMessage, next string, err error) {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	walk, err := m.parseExportCursor(cursor)
	if err != nil {
		return nil, "", err
	}
	chunk := Chunk{Format: Version, Table: walk.Table}
	if walk.Table != "" {
		if err := m.fillChunk(ctx, &chunk, &walk); err != nil {
			return nil, "", fmt.Errorf("export table %q: %w", walk.Table, err)
		}
	}
	// This node's declarations have selected the first table, or select the next one.
	if cursor == "" || walk.done() {
		if err := m.checkDeclaresAllTables(ctx); err != nil {
			return nil, "", fmt.Errorf("list the tables of the cluster: %w", err)
		}
	}
	if walk.done() {
		walk = tableWalk{Table: m.tableAfter(walk.Table)}
	}
	if walk.Table != "" {
		encoded, _ := json.Marshal(walk) // The type always has a JSON form.
		next = base64.RawURLEncoding.EncodeToString(encoded)
	}
	data, err = json.Marshal(chunk)
	return data, next, err
}

// checkDeclaresAllTables returns an error if a primary declares a table that this node does not.
func (m *Manager) checkDeclaresAllTables(ctx context.Context) error {
	responses, err := m.askPrimaries(ctx, &protocol.Request{Op: protocol.OpDescribe, Keys: []protocol.Key{{}}})
	if err != nil {
		return err
	}
	for _, response := range responses {
		for _, table := range response.Records {
			if _, err := m.formatOf(table.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *Manager) parseExportCursor(cursor string) (walk tableWalk, err error) {
	if cursor == "" {
		return tableWalk{Table: m.tableAfter("")}, nil
	}
	encoded, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || json.Unmarshal(encoded, &walk) != nil || walk.done() {
		return walk, fmt.Errorf("%w: the cursor is malformed: pass the one from the previous chunk",
			tableerr.ErrInvalid)
	}
	_, err = m.formatOf(walk.Table)
	return walk, err
}

// tableAfter returns the application's next table in the order of names, or "".
func (m *Manager) tableAfter(previous string) (next string) {
	for name := range m.tables {
		if name > previous && (next == "" || name < next) {
			next = name
		}
	}
	return next
}

// formatOf returns the format of one of the application's tables.
func (m *Manager) formatOf(name string) (Format, error) {
	format := m.tables[name]
	if format == nil {
		return nil, fmt.Errorf("%w: node %s does not declare the table %q: declare it on all nodes with New",
			tableerr.ErrInvalid, m.host.ID(), name)
	}
	return format, nil
}

func (m *Manager) fillChunk(ctx context.Context, chunk *Chunk, walk *tableWalk) error {
	chunk.Schema = m.tables[walk.Table].Schema()
	chunk.Revision = fsm.OffsetsOf(m.host.Topology()).Revision
	started := time.Now()
	for size := 0; size < chunkBytes && !walk.done() && time.Since(started) < chunkFillTime; {
		page, err := walk.nextPage(ctx, m.router)
		if err != nil {
			return err
		}
		chunk.Revision = max(chunk.Revision, page.Revision)
		chunk.Clock = max(chunk.Clock, page.Clock)
		for _, record := range page.Records {
			entry := Entry{Key: []byte(record.Name), Value: record.Value, TTL: record.TTL, Deadline: record.Deadline}
			if record.TTL > 0 {
				entry.Remaining = max(record.Remaining, 1) // Zero would restart the TTL.
			}
			chunk.Entries = append(chunk.Entries, entry)
			size += chunkEntryOverhead + len(entry.Key) + len(entry.Value)
		}
	}
	return nil
}

// askPrimaries sends a request to each node that is a primary, and returns the responses.
func (m *Manager) askPrimaries(ctx context.Context, request *protocol.Request) ([]protocol.Response, error) {
	routes, err := m.router.Routes(ctx)
	if err != nil {
		return nil, err
	}
	var responses []protocol.Response
	asked := make(map[string]bool)
	for _, target := range router.ShardsOf(routes, "") {
		node, _ := routes.Primary(target.Partition)
		if asked[node] {
			continue
		}
		asked[node] = true
		var response protocol.Response
		err := m.router.SendToShard(ctx, target, request, &response)
		if errors.Is(err, tableerr.ErrSplit) {
			return m.askPrimaries(ctx, request)
		}
		if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
			return nil, err
		}
		responses = append(responses, response)
	}
	return responses, nil
}
