package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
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
	merger := router.Merger{Router: m.router, Timeout: chunkTimeout, Formats: request.Formats}
	if err := merger.Write(ctx, writes); err != nil {
		return nil, err
	}
	for _, write := range writes {
		result := tablebackup.WriteResult{Conflict: write.IsRefused, Revision: write.Revision}
		response.Results = append(response.Results, result)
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

// parseRevert returns the writes of a request, or an error if a primary would refuse one.
func parseRevert(request *tablebackup.RevertRequest) (writes []*router.ConditionalWrite, _ error) {
	rows := slices.Clone(request.Reads)
	var all []protocol.Mutation
	for _, rowWrites := range request.Writes {
		write, size := &router.ConditionalWrite{}, 0
		for _, row := range rowWrites {
			tag, _ := protocol.HashTag(string(row.Key))
			if first, _ := protocol.HashTag(string(rowWrites[0].Key)); tag != first {
				return nil, fmt.Errorf("one write has the hash tags %.100q and %.100q", first, tag)
			}
			rows = append(rows, row.Row)
			write.Mutations = append(write.Mutations, conditionalMutation(row))
			size += row.Size()
		}
		isTooLarge := len(rowWrites) > tablebackup.MaxRevertRows || size > tablebackup.MaxRevertBytes
		if len(rowWrites) == 0 || isTooLarge {
			return nil, fmt.Errorf("one write has %d rows and %d bytes: send 1 to %d rows with at most %d bytes",
				len(rowWrites), size, tablebackup.MaxRevertRows, tablebackup.MaxRevertBytes)
		}
		writes = append(writes, write)
		all = append(all, write.Mutations...)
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
