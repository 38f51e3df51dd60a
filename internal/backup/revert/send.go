package revert

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// A request gets no further item once it has batchRows rows or batchBytes. With the largest write on top, it stays
	// below the 8 MiB that a node accepts, even in base64.
	batchRows  = 4096
	batchBytes = 1 << 20
	// maxConflicts limits how often other writers can make a revert plan the same rows again.
	maxConflicts = 16
)

// advance makes the next step of each group, and returns the groups that need another.
func (r *run) advance(ctx context.Context, groups []*group) (unfinished []*group, _ error) {
	var steps, conflicts []*step
	for _, g := range groups {
		for _, row := range g.rows {
			if err := r.checkAbsence(row); err != nil {
				return nil, err
			}
		}
		if s := g.plan(r.options); len(s.rows) > 0 {
			steps = append(steps, s)
		} else {
			s.confirm(0)
		}
	}
	results, err := r.write(ctx, steps)
	if err != nil {
		return nil, err
	}
	var conflicting []*change
	for i, s := range steps {
		if !results[i].Conflict {
			s.confirm(results[i].Revision)
			continue
		}
		conflicts = append(conflicts, s)
		for _, row := range s.rows {
			conflicting = append(conflicting, row.newest().change)
		}
	}
	states, err := r.read(ctx, conflicting)
	if err != nil {
		return nil, err
	}
	for _, s := range conflicts {
		s.resolveConflict(states[:len(s.rows)])
		states = states[len(s.rows):]
	}
	for _, s := range steps {
		if len(s.group.transactions) > 0 {
			unfinished = append(unfinished, s.group)
		}
	}
	return unfinished, nil
}

// read returns the state of each change's row.
func (r *run) read(ctx context.Context, changes []*change) (states []tablebackup.RowState, _ error) {
	for len(changes) > 0 {
		request := tablebackup.RevertRequest{Formats: r.input.formats}
		for size := 0; len(changes) > 0 && len(request.Reads) < batchRows && size < batchBytes; changes = changes[1:] {
			c := changes[0]
			request.Reads = append(request.Reads, tablebackup.Row{Table: c.Table, Key: c.Key})
			// The node fetches the value, which is probably one of the listed ones.
			size += len(c.Table) + len(c.Key) + max(c.OldBytes, c.NewBytes)
		}
		response, err := r.cluster.Revert(ctx, &request)
		if err != nil {
			return nil, err
		}
		if len(response.States) != len(request.Reads) {
			return nil, fmt.Errorf("the node has described %d of %d rows", len(response.States), len(request.Reads))
		}
		states = append(states, response.States...)
	}
	return states, nil
}

// write returns the result of each step's write.
func (r *run) write(ctx context.Context, steps []*step) (results []tablebackup.WriteResult, _ error) {
	if r.options.DryRun {
		return make([]tablebackup.WriteResult, len(steps)), nil
	}
	for len(steps) > 0 {
		request := tablebackup.RevertRequest{Formats: r.input.formats}
		for rows, size := 0, 0; len(steps) > 0 && rows < batchRows && size < batchBytes; steps = steps[1:] {
			write, err := r.loadWrite(steps[0])
			if err != nil {
				return nil, err
			}
			request.Writes = append(request.Writes, write)
			rows += len(write)
			size += steps[0].size
		}
		r.result.HasWritten = true
		response, err := r.cluster.Revert(ctx, &request)
		if err != nil {
			return nil, err
		}
		if len(response.Results) != len(request.Writes) {
			return nil, fmt.Errorf("the node has reported %d of %d writes", len(response.Results), len(request.Writes))
		}
		results = append(results, response.Results...)
	}
	return results, nil
}

// loadWrite returns the write of a step, with the old values from the store.
func (r *run) loadWrite(s *step) (tablebackup.RevertWrite, error) {
	write := make(tablebackup.RevertWrite, len(s.rows))
	for i, row := range s.rows {
		write[i] = tablebackup.RowWrite{Row: row.Row, IfRevision: row.State.Revision}
		if s.targets[row].targetHash == "" {
			continue
		}
		l, err := r.store.lineOf(s.targets[row].change)
		if err != nil {
			return nil, err
		}
		u, _, err := decodeUndo(&l)
		if err != nil {
			return nil, err
		}
		write[i].Content = &tablebackup.RowContent{
			Value: u.Old.Value, TTL: u.Old.TTL, Remaining: u.Old.Remaining, Deadline: u.Old.Deadline,
			InheritsTTL: u.Old.InheritsTTL,
		}
	}
	return write, nil
}
