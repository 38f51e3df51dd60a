package revert

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
)

// Input is a set of listed changes in temporary files. Its memory does not depend on their number. It is not safe for
// concurrent use.
type Input struct {
	store *store
	// count is the number of distinct changes.
	count int
	// formats is the value for tablebackup.RevertRequest.Formats.
	formats map[string]uint32
	// clusterIDs, archives and trailEnds have the distinct values in the lines.
	clusterIDs, archives map[string]bool
	trailEnds            map[trailEnd]bool
	// incomplete is the error for an input that has some changes of a transaction but not all, or nil.
	incomplete error
}

// Read reads the lines of a Formatter to their end. They may be in any order, repeated, or rewritten by jq. It returns
// an error if there is no line, or if any line is incomplete or was edited. It calls progress with the number of lines
// so far. The caller must call Close after success.
func Read(ctx context.Context, source io.Reader, progress func(lines int)) (_ *Input, err error) {
	in := &Input{
		formats: make(map[string]uint32), clusterIDs: make(map[string]bool), archives: make(map[string]bool),
		trailEnds: make(map[trailEnd]bool),
	}
	if in.store, err = openStore(); err != nil {
		return nil, err
	}
	p := newParser(source)
	for lines := 0; err == nil; lines++ {
		progress(lines)
		err = cmp.Or(ctx.Err(), in.addNext(p))
	}
	if errors.Is(err, io.EOF) {
		err = in.check(ctx)
	}
	if err != nil {
		in.Close()
		return nil, err
	}
	return in, nil
}

// Close removes the temporary files.
func (in *Input) Close() { in.store.close() }

// Len returns the number of distinct changes, which is at least 1.
func (in *Input) Len() int { return in.count }

// OtherCluster returns the ID of a cluster that a line comes from and that differs from id, or "" if there is none.
func (in *Input) OtherCluster(id string) string {
	for _, other := range slices.Sorted(maps.Keys(in.clusterIDs)) {
		if other != "" && other != id {
			return other
		}
	}
	return ""
}

// WriteLeft writes the lines of the changes that Run has left, ordered by revision, with their Outcome in the field
// "left". Read accepts them.
func (in *Input) WriteLeft(ctx context.Context, out io.Writer) error {
	buffered := bufio.NewWriterSize(out, bufferBytes)
	for c, err := range in.store.changes(ctx, spaceLeft.key(), nil) {
		if err != nil {
			return err
		}
		l, err := in.store.lineOf(c)
		if err != nil {
			return err
		}
		l.Left = c.Outcome.String()
		if _, err := buffered.Write(l.encode()); err != nil {
			return err
		}
	}
	return buffered.Flush()
}

// addNext stores the next line, or returns io.EOF.
func (in *Input) addNext(p *parser) error {
	l, err := p.next()
	if err != nil {
		return err
	}
	u, trail, err := unseal(&l)
	if err != nil {
		return p.locate(err)
	}
	if known, found := in.formats[u.Table]; found && known != u.FormatID {
		return p.locate(fmt.Errorf("table %q has had another type in an earlier line: "+
			"list only the changes since the table was created again", u.Table))
	}
	in.formats[u.Table], in.clusterIDs[u.ClusterID] = u.FormatID, true
	if trail != nil {
		in.archives[string(trail.Archive)], in.trailEnds[trail.end()] = true, true
	}
	c := newChange(&u, trail, &l)
	if err := in.store.addLine(c, &l); err != nil {
		return err
	}
	place := spaceInput.key().text(c.tag()).descending(c.Revision).row(c.row())
	return in.store.set(place.number(uint64(c.Offset)), c) //#nosec G115 -- an offset is not negative
}

// check counts the changes, and looks for incomplete transactions.
func (in *Input) check(ctx context.Context) error {
	var example []*change
	incomplete, lackingTables := 0, make(map[string]bool)
	for write, err := range in.store.writes(ctx, spaceInput.key()) {
		if err != nil {
			return err
		}
		in.count += len(write)
		for _, changes := range splitTransactions(write, false) {
			lacking := tablesWithMissingChanges(changes)
			for _, table := range lacking {
				lackingTables[table] = true
			}
			if len(lacking) > 0 {
				example = changes
				incomplete++
			}
		}
	}
	if in.count == 0 {
		return errors.New(`the input has no changes: check the period of "clusterkit table changes", and the filter`)
	}
	if incomplete > 0 {
		first, total := example[0], 0
		for _, count := range first.Transaction {
			total += count.Changes
		}
		in.incomplete = fmt.Errorf("the input has only %d of the %d changes of transaction %.130q "+
			"(incomplete transactions: %d): add the missing lines from the tables %q, "+
			"or pass --partial to revert each change on its own",
			len(example), total, transactionOf(first.row(), first.Revision, first.IsExpiry), incomplete,
			slices.Sorted(maps.Keys(lackingTables)))
	}
	return nil
}

// tablesWithMissingChanges takes the listed changes of one transaction.
func tablesWithMissingChanges(changes []*change) (tables []string) {
	for _, count := range changes[0].Transaction {
		missing := count.Changes
		for _, c := range changes {
			if c.Table == count.Table {
				missing--
			}
		}
		if missing > 0 {
			tables = append(tables, count.Table)
		}
	}
	return tables
}
