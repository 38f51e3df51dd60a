package backup

import (
	"cmp"
	"context"
	"encoding/json"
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

// Import restores a chunk, and may be repeated. It checks the whole chunk before it writes anything.
// It also accepts {"check": data}, which only checks data.
func (m *Manager) Import(ctx context.Context, data json.RawMessage) error {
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
		_, err := m.parseChunk(request.Check)
		return err
	}
	chunk, err := m.parseChunk(data)
	if err != nil {
		return err
	}

	if err := m.raiseOffsets(ctx, topology.Offsets{Revision: chunk.Revision, Clock: chunk.Clock}); err != nil {
		return fmt.Errorf("raise the revisions above those of the backup: %w", err)
	}
	if err := m.writeInSteps(ctx, chunk.mutations()); err != nil {
		return fmt.Errorf("restore table %q: %w", chunk.Table, err)
	}
	return nil
}

// writeInSteps writes the mutations of a chunk. With many partitions, almost every key is a write of its own.
// Each step has its own timeout, so that the import fails only if it makes no progress.
func (m *Manager) writeInSteps(ctx context.Context, mutations []protocol.Mutation) error {
	stepKeys := max(len(mutations), 1)
	if len(m.host.Topology().Partitions) > importStepWrites {
		stepKeys = importStepWrites
	}
	for step := range slices.Chunk(mutations, stepKeys) {
		stepCtx, cancel := context.WithTimeout(ctx, chunkTimeout)
		batch := router.NewBatch(m.router)
		batch.WriteMutations(stepCtx, step)
		cancel()
		if err := batch.Err(); err != nil {
			return err
		}
	}
	return nil
}

func decodeChunk(data []byte, into any) error {
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%w: the chunk is not from a backup of tables: %w", tableerr.ErrInvalid, err)
	}
	return nil
}

// parseChunk decodes a chunk, and checks that this cluster can restore it.
func (m *Manager) parseChunk(data []byte) (*Chunk, error) {
	var envelope struct {
		Format int `json:"format"`
	}
	if err := decodeChunk(data, &envelope); err != nil {
		return nil, err
	}
	if err := version.Only(Version).Check("the backup's tables have format version", envelope.Format); err != nil {
		return nil, fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	var chunk Chunk
	if err := decodeChunk(data, &chunk); err != nil {
		return nil, err
	}
	return &chunk, cmp.Or(m.checkSchema(&chunk), chunk.validate())
}

func (m *Manager) checkSchema(chunk *Chunk) error {
	if len(chunk.Entries) == 0 {
		return nil // The program need not declare an empty table.
	}
	format, err := m.formatOf(chunk.Table)
	if err != nil {
		return err
	}
	if err := format.Compatible(chunk.Schema); err != nil {
		return fmt.Errorf("%w: the backup has another type or codec for table %q: %w",
			tableerr.ErrInvalid, chunk.Table, err)
	}
	return nil
}

func (c *Chunk) mutations() []protocol.Mutation {
	mutations := make([]protocol.Mutation, len(c.Entries))
	for i, entry := range c.Entries {
		mutations[i] = protocol.Mutation{
			Key:   protocol.Key{Table: c.Table, Name: string(entry.Key)},
			Value: entry.Value, TTL: cmp.Or(entry.TTL, protocol.NoTTL), Remaining: entry.Remaining,
			Deadline: entry.Deadline,
		}
	}
	return mutations
}

// validate returns an error if a primary would refuse one of the mutations.
func (c *Chunk) validate() error {
	if c.Revision > maxRestoredRevision || c.Clock > protocol.MaxTTL {
		return fmt.Errorf("%w: the chunk's revision or clock is out of range: restore another copy",
			tableerr.ErrInvalid)
	}
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{Calls: make([]protocol.Call, 1)}}
	seen := make(map[string]bool, len(c.Entries))
	for one := range slices.Chunk(c.mutations(), 1) {
		key := one[0].Key.Name
		request.Write.Mutations = one
		if err := request.Validate(); err != nil {
			return fmt.Errorf("%w: key %.100q of table %q: %s", tableerr.ErrInvalid, key, c.Table, err.Message)
		}
		if seen[key] || (one[0].Remaining > 0 && one[0].TTL == protocol.NoTTL) {
			return fmt.Errorf("%w: key %q of table %q is malformed: restore another copy",
				tableerr.ErrInvalid, key, c.Table)
		}
		seen[key] = true
	}
	return nil
}

// raiseOffsets makes all partitions issue revisions and clocks above floor. The offsets apply to all
// partitions, because a key may have been in any partition of the source.
func (m *Manager) raiseOffsets(ctx context.Context, floor topology.Offsets) error {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	current := m.host.Topology().Offsets
	var commands []fsm.Command
	// POST /backup/begin has raised the tokens already, unless the caller only imports chunks.
	if current.Epoch == 0 || current.Revision < floor.Revision {
		commands = append(commands, fsm.RaiseTokens{Revision: floor.Revision})
	}
	if current.Clock < floor.Clock {
		commands = append(commands, fsm.RaiseOffsets{Clock: floor.Clock.Truncate(time.Second) + time.Second})
	}
	if len(commands) > 0 {
		if err := m.host.Operate(ctx, commands...); err != nil {
			return err
		}
	}
	// If another node has raised the clock first, this node may not have applied that yet.
	for t := m.host.Topology(); t.Offsets.Clock < floor.Clock; t = m.host.Topology() {
		if err := m.host.WaitVersion(ctx, t.Version+1); err != nil {
			return err
		}
	}
	return m.waitForPrimaries(ctx)
}

// waitForPrimaries returns when every primary has applied the topology that this node has.
func (m *Manager) waitForPrimaries(ctx context.Context) error {
	_, err := m.askPrimaries(ctx, &protocol.Request{Op: protocol.OpGet})
	return err
}
