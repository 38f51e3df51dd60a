package replica

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// backupFormat is the version of backupChunk.
	backupFormat = 1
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

// valueFormat is the part of a table's codec that a restore needs.
type valueFormat interface {
	Name() string
	Compatible(schema []byte) error
}

// backupChunk holds some entries of one table. Durations are in nanoseconds.
type backupChunk struct {
	Format int    `json:"format"`
	Table  string `json:"table"`
	Schema []byte `json:"schema"`
	// Revision and Clock are the highest that the chunk's partitions had issued, for any key of any table.
	Revision uint64        `json:"revision"`
	Clock    time.Duration `json:"clock"`
	Entries  []backupEntry `json:"entries"`
}

type backupEntry struct {
	// Key is not a string, because JSON would change a key that is not UTF-8.
	Key       []byte        `json:"key"`
	Value     []byte        `json:"value"`
	TTL       time.Duration `json:"ttl,omitempty"`
	Remaining time.Duration `json:"remaining,omitempty"`
}

var errNotStarted = fmt.Errorf("%w: the node has not started", ErrUnavailable)

// Export implements tablehost.Service. Each key has a value that it held during the export.
// The error is ErrInvalid if a primary declares a table that this node does not.
func (s *store) Export(ctx context.Context, cursor string) (data json.RawMessage, next string, err error) {
	if !s.running.Load() {
		return nil, "", errNotStarted
	}
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	walk, err := s.parseExportCursor(cursor)
	if err != nil {
		return nil, "", err
	}
	chunk := backupChunk{Format: backupFormat, Table: walk.Table}
	if walk.Table != "" {
		if err := s.fillChunk(ctx, &chunk, &walk); err != nil {
			return nil, "", fmt.Errorf("export table %q: %w", walk.Table, err)
		}
	}
	// This node's declarations have selected the first table, or select the next one.
	if cursor == "" || walk.done() {
		if err := s.checkDeclaresAllTables(ctx); err != nil {
			return nil, "", fmt.Errorf("list the tables of the cluster: %w", err)
		}
	}
	if walk.done() {
		walk = tableWalk{Table: s.tableAfter(walk.Table)}
	}
	if walk.Table != "" {
		encoded, _ := json.Marshal(walk) // The type always has a JSON form.
		next = base64.RawURLEncoding.EncodeToString(encoded)
	}
	data, err = json.Marshal(chunk)
	return data, next, err
}

// checkDeclaresAllTables returns an error if a primary declares a table that this node does not.
func (s *store) checkDeclaresAllTables(ctx context.Context) error {
	responses, err := s.askPrimaries(ctx, &protocol.Request{Op: protocol.OpDescribe, Keys: []protocol.Key{{}}})
	if err != nil {
		return err
	}
	for _, response := range responses {
		for _, table := range response.Records {
			if _, err := s.backupTable(table.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *store) parseExportCursor(cursor string) (walk tableWalk, err error) {
	if cursor == "" {
		return tableWalk{Table: s.tableAfter("")}, nil
	}
	encoded, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || json.Unmarshal(encoded, &walk) != nil || walk.done() {
		return walk, fmt.Errorf("%w: the cursor is malformed: pass the one from the previous chunk", ErrInvalid)
	}
	_, err = s.backupTable(walk.Table)
	return walk, err
}

// tableAfter returns the application's next table in the order of names, or "".
func (s *store) tableAfter(previous string) (next string) {
	for name, table := range s.tables {
		if table.format != nil && name > previous && (next == "" || name < next) {
			next = name
		}
	}
	return next
}

// backupTable returns the declaration of one of the application's tables.
func (s *store) backupTable(name string) (*declaration, error) {
	table := s.tables[name]
	if table == nil || table.format == nil {
		return nil, fmt.Errorf("%w: node %s does not declare the table %q: declare it on all nodes with New",
			ErrInvalid, s.nodeID, name)
	}
	return table, nil
}

func (s *store) fillChunk(ctx context.Context, chunk *backupChunk, walk *tableWalk) error {
	chunk.Schema = s.tables[walk.Table].schema
	chunk.Revision = fsm.OffsetsOf(s.node.Topology()).Revision
	started := time.Now()
	for size := 0; size < chunkBytes && !walk.done() && time.Since(started) < chunkFillTime; {
		page, err := walk.nextPage(ctx, s.router)
		if err != nil {
			return err
		}
		chunk.Revision = max(chunk.Revision, page.Revision)
		chunk.Clock = max(chunk.Clock, page.Clock)
		for _, record := range page.Records {
			entry := backupEntry{Key: []byte(record.Name), Value: record.Value, TTL: record.TTL}
			if record.TTL > 0 {
				entry.Remaining = max(record.Remaining, 1) // Zero would restart the TTL.
			}
			chunk.Entries = append(chunk.Entries, entry)
			size += chunkEntryOverhead + len(entry.Key) + len(entry.Value)
		}
	}
	return nil
}

// restoration is the content of a chunk in either format.
type restoration struct {
	// floor has the highest revision and clock of the source.
	floor     topology.Offsets
	mutations map[string][]protocol.Mutation // by table
}

// Import implements tablehost.Service. It checks the whole chunk before it writes anything.
// It also accepts {"check": data}, which only checks data.
func (s *store) Import(ctx context.Context, data json.RawMessage) error {
	if !s.running.Load() {
		return errNotStarted
	}
	if c := access.FromContext(ctx); c != nil && !c.CanWrite(access.Any, "") {
		return tableerr.FromStatus(protocol.StatusDenied, c.Denial("restore a backup, which changes all tables"))
	}
	var request struct {
		Check json.RawMessage `json:"check"`
	}
	if err := decodeChunk(data, &request); err != nil {
		return err
	}
	if request.Check != nil {
		_, err := s.parseChunk(request.Check)
		return err
	}
	content, err := s.parseChunk(data)
	if err != nil {
		return err
	}

	if err := s.raiseOffsets(ctx, content.floor); err != nil {
		return fmt.Errorf("raise the revisions above those of the backup: %w", err)
	}
	for table, mutations := range content.mutations {
		if err := s.writeInSteps(ctx, mutations); err != nil {
			return fmt.Errorf("restore table %q: %w", table, err)
		}
	}
	return nil
}

// writeInSteps writes the mutations of a chunk, which must not be empty. With many partitions, almost every key is a
// write of its own. Each step has its own timeout, so that the import fails only if it makes no progress.
func (s *store) writeInSteps(ctx context.Context, mutations []protocol.Mutation) error {
	stepKeys := len(mutations)
	if len(s.node.Topology().Partitions) > importStepWrites {
		stepKeys = importStepWrites
	}
	for step := range slices.Chunk(mutations, stepKeys) {
		stepCtx, cancel := context.WithTimeout(ctx, chunkTimeout)
		run := router.NewBatch(s.router)
		run.WriteMutations(stepCtx, step)
		cancel()
		if err := run.Err(); err != nil {
			return err
		}
	}
	return nil
}

func decodeChunk(data []byte, into any) error {
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%w: the chunk is not from a backup of tables: %w", ErrInvalid, err)
	}
	return nil
}

func (s *store) parseChunk(data []byte) (*restoration, error) {
	var envelope struct {
		Format int `json:"format"`
	}
	if err := decodeChunk(data, &envelope); err != nil {
		return nil, err
	}
	if err := version.Only(backupFormat).Check("the backup's tables have format version", envelope.Format); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	content := &restoration{mutations: make(map[string][]protocol.Mutation)}
	if err := s.addChunk(content, data); err != nil {
		return nil, err
	}
	return content, content.validate()
}

func (s *store) addChunk(content *restoration, data []byte) error {
	var chunk backupChunk
	if err := decodeChunk(data, &chunk); err != nil {
		return err
	}
	content.floor = topology.Offsets{Revision: chunk.Revision, Clock: chunk.Clock}
	if len(chunk.Entries) == 0 {
		return nil // The program need not declare an empty table.
	}
	table, err := s.backupTable(chunk.Table)
	if err != nil {
		return err
	}
	if err := table.format.Compatible(chunk.Schema); err != nil {
		return fmt.Errorf("%w: the backup has another type or codec for table %q: %w", ErrInvalid, chunk.Table, err)
	}
	for _, entry := range chunk.Entries {
		content.add(chunk.Table, entry)
	}
	return nil
}

func (c *restoration) add(table string, entry backupEntry) {
	c.mutations[table] = append(c.mutations[table], protocol.Mutation{
		Key:   protocol.Key{Table: table, Name: string(entry.Key)},
		Value: entry.Value, TTL: cmp.Or(entry.TTL, protocol.NoTTL), Remaining: entry.Remaining,
	})
}

// validate returns an error if a primary would refuse one of the mutations.
func (c *restoration) validate() error {
	if c.floor.Revision > maxRestoredRevision || c.floor.Clock > protocol.MaxTTL {
		return fmt.Errorf("%w: the chunk's revision or clock is out of range: restore another copy", ErrInvalid)
	}
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{Calls: make([]protocol.Call, 1)}}
	for table, mutations := range c.mutations {
		seen := make(map[string]bool, len(mutations))
		for one := range slices.Chunk(mutations, 1) {
			key := one[0].Key.Name
			request.Write.Mutations = one
			if err := request.Validate(); err != nil {
				return fmt.Errorf("%w: key %.100q of table %q: %s", ErrInvalid, key, table, err.Message)
			}
			if seen[key] || (one[0].Remaining > 0 && one[0].TTL == protocol.NoTTL) {
				return fmt.Errorf("%w: key %q of table %q is malformed: restore another copy", ErrInvalid, key, table)
			}
			seen[key] = true
		}
	}
	return nil
}

// raiseOffsets makes all partitions issue revisions and clocks above floor. The offsets apply to all
// partitions, because a key may have been in any partition of the source.
func (s *store) raiseOffsets(ctx context.Context, floor topology.Offsets) error {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	current := s.node.Topology().Offsets
	var commands []fsm.Command
	// POST /backup/begin has raised the tokens already, unless the caller only imports chunks.
	if current.Epoch == 0 || current.Revision < floor.Revision {
		commands = append(commands, fsm.RaiseTokens{Revision: floor.Revision})
	}
	if current.Clock < floor.Clock {
		commands = append(commands, fsm.RaiseOffsets{Clock: floor.Clock.Truncate(time.Second) + time.Second})
	}
	if len(commands) > 0 {
		if err := s.node.Operate(ctx, commands...); err != nil {
			return err
		}
	}
	// If another node has raised the clock first, this node may not have applied that yet.
	for t := s.node.Topology(); t.Offsets.Clock < floor.Clock; t = s.node.Topology() {
		if err := s.node.WaitVersion(ctx, t.Version+1); err != nil {
			return err
		}
	}
	return s.waitForPrimaries(ctx)
}

// waitForPrimaries returns when every primary has applied the topology that this node has.
func (s *store) waitForPrimaries(ctx context.Context) error {
	_, err := s.askPrimaries(ctx, &protocol.Request{Op: protocol.OpGet})
	return err
}

// askPrimaries sends a request to each node that is a primary, and returns the responses.
func (s *store) askPrimaries(ctx context.Context, request *protocol.Request) ([]protocol.Response, error) {
	routes, err := s.router.Routes(ctx)
	if err != nil {
		return nil, err
	}
	var responses []protocol.Response
	asked := make(map[string]bool)
	for partition := range routes.PartitionCount() {
		node, _ := routes.Primary(partition)
		if asked[node] {
			continue
		}
		asked[node] = true
		var response protocol.Response
		target := router.Shard{Partition: partition, Count: routes.PartitionCount()}
		err := s.router.SendToShard(ctx, target, request, &response)
		if errors.Is(err, tableerr.ErrSplit) {
			return s.askPrimaries(ctx, request)
		}
		if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
			return nil, err
		}
		responses = append(responses, response)
	}
	return responses, nil
}
