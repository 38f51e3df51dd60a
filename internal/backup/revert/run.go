package revert

import (
	"fmt"
	"time"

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

// Options change a revert.
type Options struct {
	// Partial makes each change a transaction of its own. Without it, the input must pass CheckTransactions.
	Partial bool
	// ByValue also reverts a row that has the listed value from a later write, whose effect is then lost. Values
	// alone can be ambiguous: if good writes have undone half of a transaction, it may look reverted to a second run,
	// which then continues with older changes.
	ByValue bool
	// DryRun sends no write, and assumes that each would succeed.
	DryRun bool
	// Now decides which wall-clock deadlines have passed.
	Now time.Time

	// maxRows, unless it is 0, replaces tablebackup.MaxRevertRows. Tests set it.
	maxRows int
}

// Send delivers a request to the cluster at least once.
type Send func(*tablebackup.RevertRequest) (tablebackup.RevertResponse, error)

// Run takes back the changes, and sets their outcomes. It reads all rows before its first write. It calls send on the
// caller's goroutine, and returns its first error. The outcomes then mean nothing, but no transaction is half reverted.
func Run(input *Input, options Options, send Send) error {
	if !options.Partial {
		if err := input.CheckTransactions(); err != nil {
			return err
		}
	}
	r := run{formats: input.Formats, options: options, send: send}
	groups := newGroups(input.Changes, options)
	var rows []*row
	for _, g := range groups {
		rows = append(rows, g.rows...)
	}
	states, err := r.read(rows)
	if err != nil {
		return err
	}
	for i, row := range rows {
		row.setFirstState(states[i])
	}
	// In each round, a group finishes, takes back a transaction, or uses up one of its maxConflicts.
	for len(groups) > 0 && err == nil {
		groups, err = r.advance(groups)
	}
	return err
}

// run has the arguments of Run.
type run struct {
	formats map[string]uint32
	options Options
	send    Send
}

// advance makes the next step of each group, and returns the groups that need another.
func (r run) advance(groups []*group) (unfinished []*group, _ error) {
	var steps, conflicts []*step
	for _, g := range groups {
		if s := g.plan(r.options); len(s.rows) > 0 {
			steps = append(steps, s)
		}
	}
	results, err := r.write(steps)
	if err != nil {
		return nil, err
	}
	var conflictRows []*row
	for i, s := range steps {
		switch {
		case results[i].Conflict:
			conflicts = append(conflicts, s)
			conflictRows = append(conflictRows, s.rows...)
		case !s.isLast:
			s.confirm(results[i].Revision)
			unfinished = append(unfinished, s.group)
		}
	}
	states, err := r.read(conflictRows)
	if err != nil {
		return nil, err
	}
	for _, s := range conflicts {
		if isConfirmed := s.resolveConflict(states[:len(s.rows)]); !isConfirmed || !s.isLast {
			unfinished = append(unfinished, s.group)
		}
		states = states[len(s.rows):]
	}
	return unfinished, nil
}

// read returns the state of each row.
func (r run) read(rows []*row) (states []tablebackup.RowState, _ error) {
	for len(rows) > 0 {
		request := tablebackup.RevertRequest{Formats: r.formats}
		for size := 0; len(rows) > 0 && len(request.Reads) < batchRows && size < batchBytes; rows = rows[1:] {
			request.Reads = append(request.Reads, rows[0].Row)
			// The node fetches the value, which is probably the listed one.
			size += len(rows[0].Table) + len(rows[0].Key) + len(rows[0].newest().line.New)
		}
		response, err := r.send(&request)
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
func (r run) write(steps []*step) (results []tablebackup.WriteResult, _ error) {
	if r.options.DryRun {
		return make([]tablebackup.WriteResult, len(steps)), nil
	}
	for len(steps) > 0 {
		request := tablebackup.RevertRequest{Formats: r.formats}
		for rows, size := 0, 0; len(steps) > 0 && rows < batchRows && size < batchBytes; steps = steps[1:] {
			request.Writes = append(request.Writes, steps[0].write())
			rows += len(steps[0].rows)
			size += steps[0].size
		}
		response, err := r.send(&request)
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
