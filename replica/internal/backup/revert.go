package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// maxRevertPartitions limits the partitions that one request writes to at the same time.
	maxRevertPartitions = 64
	// maxMergedBytes is the size up to which the writes for one partition share a log entry.
	maxMergedBytes = 512 << 10
)

// Revert serves a tablebackup.RevertRequest with the rights of the client in ctx, and returns a RevertResponse. It
// checks the whole request before it writes anything. The error is ErrInvalid if the request is malformed, or has a
// table that cannot be reverted. After any other error, each write may or may not have taken effect.
func (m *Manager) Revert(ctx context.Context, data json.RawMessage) (json.RawMessage, error) {
	var request tablebackup.RevertRequest
	if err := json.Unmarshal(data, &request); err != nil {
		return nil, fmt.Errorf("%w: the request of the revert is malformed: %w", tableerr.ErrInvalid, err)
	}
	writes, err := parseRevert(&request)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	if checkRevertedTables(m.host.Topology(), request.Formats) != nil {
		// This node's catalog may be outdated.
		if err := m.syncWithPrimaries(ctx); err != nil {
			return nil, err
		}
		if err := checkRevertedTables(m.host.Topology(), request.Formats); err != nil {
			return nil, fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
		}
	}
	var response tablebackup.RevertResponse
	if response.States, err = m.readStates(ctx, request.Reads); err != nil {
		return nil, err
	}
	if err := m.writeConditionally(ctx, writes, request.Formats); err != nil {
		return nil, err
	}
	for _, write := range writes {
		response.Results = append(response.Results, write.result)
	}
	return json.Marshal(response)
}

// checkRevertedTables compares the tables of a request with the catalog.
func checkRevertedTables(t *topology.Topology, formats map[string]uint32) error {
	for _, name := range slices.Sorted(maps.Keys(formats)) {
		record := t.Table(name)
		if record == nil {
			return fmt.Errorf(`the cluster has no table %.130q: bring a dropped table back with "clusterkit restore"`,
				name)
		}
		if err := tablebackup.CheckRevertible(record); err != nil {
			return err
		}
		if record.FormatID != formats[name] {
			return fmt.Errorf("table %q was created again with another type or codec, so the old values may not fit: "+
				`restore them with "clusterkit restore", --table and --as`, name)
		}
	}
	return nil
}

// conditionalWrite is a tablebackup.RevertWrite with its result.
type conditionalWrite struct {
	mutations []protocol.Mutation
	size      int
	result    tablebackup.WriteResult
}

// parseRevert returns the writes of a request, or an error if a primary would refuse one.
func parseRevert(request *tablebackup.RevertRequest) (writes []*conditionalWrite, _ error) {
	rows := slices.Clone(request.Reads)
	var all []protocol.Mutation
	for _, rowWrites := range request.Writes {
		write := &conditionalWrite{}
		for _, row := range rowWrites {
			tag, _ := protocol.HashTag(string(row.Key))
			if first, _ := protocol.HashTag(string(rowWrites[0].Key)); tag != first {
				return nil, fmt.Errorf("one write has the hash tags %.100q and %.100q", first, tag)
			}
			rows = append(rows, row.Row)
			write.mutations = append(write.mutations, conditionalMutation(row))
			write.size += row.Size()
		}
		isTooLarge := len(rowWrites) > tablebackup.MaxRevertRows || write.size > tablebackup.MaxRevertBytes
		if len(rowWrites) == 0 || isTooLarge {
			return nil, fmt.Errorf("one write has %d rows and %d bytes: send 1 to %d rows with at most %d bytes",
				len(rowWrites), write.size, tablebackup.MaxRevertRows, tablebackup.MaxRevertBytes)
		}
		writes = append(writes, write)
		all = append(all, write.mutations...)
	}
	for _, row := range rows {
		if _, found := request.Formats[row.Table]; !found {
			return nil, fmt.Errorf("the request lacks the format of table %.130q", row.Table)
		}
	}
	return writes, validateMutations(all)
}

func conditionalMutation(row tablebackup.RowWrite) protocol.Mutation {
	mutation := protocol.Mutation{
		Key: protocol.Key{Table: row.Table, Name: string(row.Key)}, Delete: row.Content == nil,
		Condition: protocol.IfRevision, Revision: row.IfRevision,
	}
	if content := row.Content; content != nil {
		mutation.Value = content.Value
		mutation.TTL, mutation.InheritsTTL = cmp.Or(content.TTL, protocol.NoTTL), content.InheritsTTL
		mutation.Remaining, mutation.Deadline = content.Remaining, content.Deadline
	}
	return mutation
}

// readStates reads rows from their primaries, one table after the other.
func (m *Manager) readStates(ctx context.Context, rows []tablebackup.Row) ([]tablebackup.RowState, error) {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	keys := make(map[string][]protocol.Key)
	found := make(map[protocol.Key]*tablebackup.RowState, len(rows))
	for _, row := range rows {
		if key := (protocol.Key{Table: row.Table, Name: string(row.Key)}); found[key] == nil {
			keys[row.Table] = append(keys[row.Table], key)
			found[key] = &tablebackup.RowState{}
		}
	}
	for table := range keys {
		batch := router.NewBatch(m.router)
		batch.ReadKeys(ctx, keys[table], func(name string, record *protocol.Record) {
			state := found[protocol.Key{Table: table, Name: name}]
			state.Revision, state.Hash = record.Revision, tablebackup.HashValue(record.Value)
		})
		if err := batch.Err(); err != nil {
			return nil, err
		}
	}
	states := make([]tablebackup.RowState, len(rows))
	for i, row := range rows {
		states[i] = *found[protocol.Key{Table: row.Table, Name: string(row.Key)}]
	}
	return states, nil
}

// writeConditionally sets the result of each write.
func (m *Manager) writeConditionally(ctx context.Context, writes []*conditionalWrite, formats map[string]uint32) error {
	routes, err := m.router.Routes(ctx)
	if err != nil {
		return err
	}
	byShard := make(map[router.Shard][]*conditionalWrite)
	for _, write := range writes {
		shard := router.ShardOf(routes, write.mutations[0].Key.Name)
		byShard[shard] = append(byShard[shard], write)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxRevertPartitions)
	for shard, merged := range byShard {
		group.Go(func() error { return m.writeMerged(ctx, shard, merged, formats) })
	}
	return group.Wait()
}

// writeMerged sends the writes for one partition as one, which is far cheaper than a log entry for each. If that is too
// large or has a conflict, it tries each half. One conflict among 256 writes thus costs 16 further requests.
func (m *Manager) writeMerged(
	ctx context.Context, shard router.Shard, writes []*conditionalWrite, formats map[string]uint32,
) error {
	var mutations []protocol.Mutation
	size := 0
	for _, write := range writes {
		mutations = append(mutations, write.mutations...)
		size += write.size
	}
	if len(writes) == 1 || (len(mutations) <= protocol.MaxItems && size <= maxMergedBytes) {
		request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
			Calls: []protocol.Call{m.router.NewCall(ctx, "", 0)}, Scope: mutations[0].Key, Mutations: mutations,
		}}
		for table := range request.Tables {
			request.Formats = request.Formats.Plus(formats[table])
		}
		response, err := m.send(ctx, shard, &request)
		isConflict := errors.Is(err, tableerr.ErrConditionFailed)
		switch {
		case errors.Is(err, tableerr.ErrSplit):
			// If an attempt has reached the parent, the conditions turn the repetition into a conflict.
			return m.writeConditionally(ctx, writes, formats)
		case err != nil && !isConflict:
			return err
		case !isConflict || len(writes) == 1:
			for _, write := range writes {
				write.result = tablebackup.WriteResult{Conflict: isConflict, Revision: response.Revision}
			}
			return nil
		}
	}
	half := len(writes) / 2
	if err := m.writeMerged(ctx, shard, writes[:half], formats); err != nil {
		return err
	}
	return m.writeMerged(ctx, shard, writes[half:], formats)
}
