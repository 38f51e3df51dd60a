package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/tablebackup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Import restores a chunk, and may be repeated. It checks the whole chunk before it writes anything.
// The error is ErrInvalid if the chunk is malformed or has another format than a table, and topology.ErrConflict if it
// would overwrite data without permission.
func (m *Manager) Import(ctx context.Context, data json.RawMessage) error {
	if c := access.FromContext(ctx); c != nil && !c.CanWrite(access.Any, "") {
		return tableerr.FromStatus(protocol.StatusDenied, c.Denial("restore a backup, which changes all tables"))
	}
	chunk, err := tablebackup.Parse(data)
	if err != nil {
		return fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	if chunk.Restore.Finish {
		return m.host.Operate(ctx, fsm.FinishRestore{Tables: chunk.Restore.Targets})
	}
	mutations, err := mutationsOf(chunk)
	if err != nil {
		return fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	creations, err := m.planTables(ctx, chunk)
	if err != nil {
		return err
	}
	if chunk.Restore.DryRun {
		return m.checkAbsent(ctx, mutations, chunk.Restore.Targets)
	}

	for _, create := range creations {
		if err := m.host.Operate(ctx, create); err != nil {
			return fmt.Errorf("record table %q: %w", create.Name, err)
		}
	}
	if err := m.raiseOffsets(ctx, chunk); err != nil {
		return fmt.Errorf("raise the revisions above those of the backup: %w", err)
	}
	return m.writeInSteps(ctx, m.applyDeadlines(mutations, chunk.Restore.BackupTime))
}

// planTables checks the tables of a chunk against those of the cluster, and returns the commands that record them.
func (m *Manager) planTables(ctx context.Context, chunk *tablebackup.Chunk) ([]fsm.CreateTable, error) {
	if chunk.Catalog == nil {
		return nil, nil
	}
	if err := m.syncWithPrimaries(ctx); err != nil {
		return nil, err
	}
	t := m.host.Topology()
	var creations []fsm.CreateTable
	var occupied []string
	total := len(t.Tables)
	for _, table := range chunk.Catalog.Tables {
		recorded := t.Table(table.Name)
		source := chunk.Restore.Targets[table.Name]
		create := fsm.CreateTable{Name: table.Name, Format: table.Format, Options: table.Options, Restoring: source}
		if err := create.Check(t); err != nil {
			return nil, fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
		}
		creations = append(creations, create)
		if recorded == nil {
			total++
			continue
		}
		if source == "" || recorded.Restoring == source || chunk.Restore.Overwrite {
			continue
		}
		hasKeys, err := m.hasKeys(ctx, table.Name)
		if err != nil {
			return nil, fmt.Errorf("check whether table %q is empty: %w", table.Name, err)
		}
		if hasKeys {
			occupied = append(occupied, table.Name)
		}
	}
	if err := fsm.CheckTableCount(total); err != nil {
		return nil, fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	if len(occupied) > 0 {
		return nil, fmt.Errorf("%w: the tables %q are not empty: stop their writers", topology.ErrConflict, occupied)
	}
	return creations, nil
}

// checkAbsent returns topology.ErrConflict if one of the keys exists. It skips the tables that the same restore has
// begun to write.
func (m *Manager) checkAbsent(ctx context.Context, mutations []protocol.Mutation, targets map[string]string) error {
	t := m.host.Topology()
	keysByTable := make(map[string][]protocol.Key)
	for i := range mutations {
		key := mutations[i].Key
		if table := t.Table(key.Table); table != nil && table.Restoring != targets[key.Table] {
			keysByTable[key.Table] = append(keysByTable[key.Table], key)
		}
	}
	for table, keys := range keysByTable {
		var existing atomic.Pointer[string]
		readCtx, cancel := context.WithTimeout(ctx, chunkTimeout)
		batch := router.NewBatch(m.router)
		batch.ReadKeys(readCtx, keys, func(name string, _ *protocol.Record) { existing.Store(&name) })
		cancel()
		if name := existing.Load(); name != nil {
			return fsm.OutcomeConflict.Errorf("table %q already has keys of the backup, such as %.100q: "+
				"pass --overwrite, or restore under another name with --table and --as", table, *name)
		}
		if err := batch.Err(); err != nil {
			return err
		}
	}
	return nil
}

// hasKeys reports whether any partition has a key of the table.
func (m *Manager) hasKeys(ctx context.Context, table string) (bool, error) {
	for _, shard := range router.ShardsOf(router.RoutesOf(m.host.Topology()), "") {
		request := protocol.Request{Op: protocol.OpScan, Range: protocol.Range{Table: table, Limit: 1, KeysOnly: true}}
		page, err := m.send(ctx, shard, &request)
		if errors.Is(err, tableerr.ErrSplit) {
			return m.hasKeys(ctx, table)
		}
		if err != nil || len(page.Records) > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// send sends one request with its own timeout, and converts the status of the response to an error.
func (m *Manager) send(ctx context.Context, shard router.Shard, request *protocol.Request) (protocol.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	var response protocol.Response
	err := m.router.SendToShard(ctx, shard, request, &response)
	return response, cmp.Or(err, tableerr.FromResponse(&response))
}

// applyDeadlines gives a wall-clock deadline to each expiring key of a table with WallClockTTL. It removes the keys
// whose deadlines have passed, so that no watch reports them.
func (m *Manager) applyDeadlines(mutations []protocol.Mutation, backupTime time.Time) []protocol.Mutation {
	t := m.host.Topology()
	for i := range mutations {
		mutation := &mutations[i]
		if mutation.Remaining == 0 || mutation.Deadline != 0 || backupTime.IsZero() {
			continue
		}
		if table := t.Table(mutation.Key.Table); table != nil && table.Options.WallClockTTL {
			mutation.Deadline = max(backupTime.Add(mutation.Remaining).UnixNano(), 1)
		}
	}
	now := time.Now().UnixNano()
	return slices.DeleteFunc(mutations, func(m protocol.Mutation) bool { return m.Deadline != 0 && m.Deadline <= now })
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

// mutationsOf returns the writes of a chunk, or an error if a primary would refuse one.
func mutationsOf(chunk *tablebackup.Chunk) ([]protocol.Mutation, error) {
	if chunk.Revision > maxRestoredRevision || chunk.Clock > protocol.MaxTTL {
		return nil, errors.New("the chunk's revision or clock is out of range: restore another copy")
	}
	repeats := slices.ContainsFunc(chunk.Parts, func(part tablebackup.Part) bool { return part.Repeats })
	if repeats || (chunk.Catalog != nil && len(chunk.Catalog.Dropped) > 0) {
		return nil, errors.New(`the chunk replaces keys of earlier chunks: restore this backup with "clusterkit restore"`)
	}
	var mutations []protocol.Mutation
	for _, part := range chunk.Parts {
		err := tablebackup.Unpack(part.Entries, func(e tablebackup.Entry) {
			mutations = append(mutations, protocol.Mutation{
				Key: protocol.Key{Table: e.Table, Name: string(e.Key)}, Value: e.Value,
				TTL: cmp.Or(e.TTL, protocol.NoTTL), InheritsTTL: e.InheritsTTL,
				Remaining: e.Remaining, Deadline: e.Deadline,
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return mutations, validateMutations(mutations)
}

func validateMutations(mutations []protocol.Mutation) error {
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{Calls: make([]protocol.Call, 1)}}
	seen := make(map[protocol.Key]bool, len(mutations))
	for one := range slices.Chunk(mutations, 1) {
		key := one[0].Key
		request.Write.Mutations = one
		if err := request.Validate(); err != nil {
			return fmt.Errorf("key %.100q of table %.130q: %s", key.Name, key.Table, err.Message)
		}
		if seen[key] || (one[0].Remaining > 0 && one[0].TTL == protocol.NoTTL) {
			return fmt.Errorf("key %.100q of table %q is malformed: restore another copy", key.Name, key.Table)
		}
		seen[key] = true
	}
	return nil
}

// raiseOffsets makes all partitions issue revisions and clocks above those of a chunk. The offsets apply to all
// partitions, because a key may have been in any partition of the source.
func (m *Manager) raiseOffsets(ctx context.Context, chunk *tablebackup.Chunk) error {
	if chunk.Restore.KeepTokens {
		return m.syncWithPrimaries(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	current := m.host.Topology().Offsets
	var commands []fsm.Command
	beginsRestore := len(chunk.Restore.Targets) > 0
	if beginsRestore || current.Epoch == 0 || current.Revision < chunk.Revision {
		commands = append(commands, fsm.RaiseTokens{Revision: chunk.Revision})
	}
	if current.Clock < chunk.Clock {
		commands = append(commands, fsm.RaiseOffsets{Clock: chunk.Clock.Truncate(time.Second) + time.Second})
	}
	if len(commands) > 0 {
		if err := m.host.Operate(ctx, commands...); err != nil {
			return err
		}
	}
	// If another node has raised the clock first, this node may not have applied that yet.
	for t := m.host.Topology(); t.Offsets.Clock < chunk.Clock; t = m.host.Topology() {
		if err := m.host.WaitVersion(ctx, t.Version+1); err != nil {
			return err
		}
	}
	return m.syncWithPrimaries(ctx)
}

// syncWithPrimaries returns when every primary has applied the topology that this node has, and this node has applied
// theirs. The requests of one restore may reach different nodes.
func (m *Manager) syncWithPrimaries(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	routes, err := m.router.Routes(ctx)
	if err != nil {
		return err
	}
	asked := make(map[string]bool)
	for _, shard := range router.ShardsOf(routes, "") {
		node, _ := routes.Primary(shard.Partition)
		if asked[node] {
			continue
		}
		asked[node] = true
		response, err := m.send(ctx, shard, &protocol.Request{Op: protocol.OpGet})
		if errors.Is(err, tableerr.ErrSplit) {
			return m.syncWithPrimaries(ctx)
		}
		if err != nil {
			return err
		}
		if err := m.host.WaitVersion(ctx, response.TopologyVersion); err != nil {
			return tableerr.Outcome(false, err)
		}
	}
	return nil
}
