package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// overwriteAdvice ends the error of a restore that would replace data without permission.
const overwriteAdvice = "pass --overwrite to replace all its data, or restore under another name with --table and --as"

// Import performs one step of a restore, and may be repeated. It checks the whole chunk before it writes anything.
// The error is ErrInvalid if the chunk is malformed or has another format than a table, and topology.ErrConflict if it
// would overwrite data without permission, or does not belong to the unfinished restore.
func (m *Manager) Import(ctx context.Context, data json.RawMessage) error {
	if c := access.FromContext(ctx); c != nil && !c.CanWrite(access.Any, "") {
		return tableerr.FromStatus(protocol.StatusDenied, c.Denial("restore a backup, which changes all tables"))
	}
	// No role covers the hidden tables, so the node writes them on its own behalf.
	ctx = access.NewContext(ctx, nil)
	chunk, err := tablebackup.Parse(data)
	if err != nil {
		return fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	switch chunk.Restore.Step {
	case tablebackup.StepCheck, tablebackup.StepBegin:
		return m.begin(ctx, chunk)
	case tablebackup.StepWrite:
		return m.write(ctx, chunk)
	case tablebackup.StepPublish:
		return m.publish(ctx, chunk.Restore.ID)
	}
	return fmt.Errorf(`%w: the chunk is not a request of a restore: restore tables with "clusterkit restore"`,
		tableerr.ErrInvalid)
}

// begin checks the tables of a restore against those of the cluster. For StepBegin, it then creates the hidden tables.
func (m *Manager) begin(ctx context.Context, chunk *tablebackup.Chunk) error {
	if err := m.syncWithPrimaries(ctx); err != nil {
		return err
	}
	t, restore := m.host.Topology(), chunk.Restore
	command := fsm.BeginRestore{
		ID: restore.ID, Source: restore.Source, Overwrite: restore.Overwrite, RaisesTokens: restore.RaisesTokens,
		Command: restore.Command, Revision: chunk.Revision,
	}
	for _, table := range restore.Tables {
		// Nothing needs to replace a table that is empty in the backup. It may be in use, as a table of locks is.
		existing := t.Table(table.Name)
		areTables := existing != nil && !existing.Options.StateMachine && !table.Options.StateMachine
		if areTables && table.Keys == 0 && !restore.Overwrite {
			continue
		}
		if existing != nil {
			err := table.Format.CheckFirstReader(existing.Format)
			if areTables { // A machine stops at a command with an unknown field, and so misreads nothing.
				err = cmp.Or(err, table.Format.CheckRenames(existing.Format, nil))
			}
			if err != nil {
				return fmt.Errorf("%w: %q in the backup: %w; or restore it under another name",
					tableerr.ErrInvalid, table.Name, err)
			}
		}
		if table.Options.StateMachine {
			if err := checkLayout(t, table, restore.Hash, m.machines.LacksPrune(table.Name)); err != nil {
				return fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
			}
			table.Partitions = len(t.Partitions)
		}
		// A key may have been in any partition of the source, so all partitions continue from the highest clock.
		table.ClockOffset += chunk.Clock
		command.Tables = append(command.Tables, table.Table)
	}
	if err := command.Check(t); errors.Is(err, topology.ErrInvalid) {
		return fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	} else if err != nil {
		return err
	}
	// This check only saves the operator from loading in vain. The one that counts is in sealAndPublish.
	for _, table := range command.Tables {
		if restore.Overwrite || t.Table(table.Name) == nil {
			continue
		}
		isUsed, err := m.isUsed(ctx, table.Name, table.Options, chunkTimeout)
		switch {
		case err != nil:
			return fmt.Errorf("check whether %s %q is empty: %w", table.Options.Kind(), table.Name, err)
		case isUsed && table.Options.StateMachine:
			return fsm.OutcomeConflict.Errorf("state machine %q has already had commands or a restore: %s",
				table.Name, overwriteAdvice)
		case isUsed:
			return fsm.OutcomeConflict.Errorf("table %q already has keys: %s", table.Name, overwriteAdvice)
		}
	}
	if restore.Step == tablebackup.StepCheck {
		return nil
	}
	return m.host.Operate(ctx, command)
}

// topologyWithRestore returns a topology whose unfinished restore has the ID, or topology.ErrConflict.
func (m *Manager) topologyWithRestore(ctx context.Context, id string) (*topology.Topology, error) {
	if t := m.host.Topology(); t.Restore != nil && t.Restore.ID == id {
		return t, nil
	}
	// Another node may have begun the restore.
	if err := m.syncWithPrimaries(ctx); err != nil {
		return nil, err
	}
	if t := m.host.Topology(); t.Restore != nil && t.Restore.ID == id {
		return t, nil
	}
	return nil, fsm.OutcomeConflict.Errorf("the restore was discarded, or another run of it has begun")
}

// write stores the entries and the archives of a chunk in the hidden tables.
func (m *Manager) write(ctx context.Context, chunk *tablebackup.Chunk) error {
	mutations, err := mutationsOf(chunk)
	if err != nil {
		return fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	t, err := m.topologyWithRestore(ctx, chunk.Restore.ID)
	if err != nil {
		return err
	}
	for i := range mutations {
		mutation := &mutations[i]
		hidden := router.HiddenTable(t.Restore, mutation.Key.Table)
		if hidden == nil || hidden.Options.StateMachine {
			return fmt.Errorf("%w: the restore has no table %.130q", tableerr.ErrInvalid, mutation.Key.Table)
		}
		// An existing table keeps its options.
		if cmp.Or(t.Table(hidden.Name), &hidden.Table).Options.WallClockTTL {
			setDeadline(mutation, chunk.Restore.BackupTime)
		}
		mutation.Key.Table = hidden.Storage
	}
	if err := m.writeArchives(ctx, t.Restore, chunk.Parts); err != nil {
		return err
	}
	now := time.Now().UnixNano()
	hasExpired := func(m protocol.Mutation) bool { return m.Deadline != 0 && m.Deadline <= now }
	return m.writeInSteps(ctx, slices.DeleteFunc(mutations, hasExpired))
}

// isUsed reports whether any partition has a key of a table, or has had a command or a restore of a state machine.
// The timeout applies to each partition.
func (m *Manager) isUsed(
	ctx context.Context, name string, options topology.TableOptions, timeout time.Duration,
) (bool, error) {
	first := protocol.Range{Table: name, Limit: 1, KeysOnly: true, OfLog: options.StateMachine}
	for _, err := range m.router.Scan(ctx, first, timeout) {
		return err == nil, err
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

// setDeadline gives a wall-clock deadline to a key whose TTL has run on the partition's clock.
func setDeadline(mutation *protocol.Mutation, backupTime time.Time) {
	if mutation.Remaining != 0 && mutation.Deadline == 0 && !backupTime.IsZero() {
		mutation.Deadline = max(backupTime.Add(mutation.Remaining).UnixNano(), 1)
	}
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
