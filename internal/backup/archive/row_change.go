package archive

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	"github.com/skshohagmiah/clusterkit/ring"
)

// RowChange is a change to one row, with the row before and after it.
type RowChange struct {
	// ClusterID is that of the cluster in which the change was made.
	ClusterID string
	// Time is by the archiver's clock. The write began no later than that.
	Time time.Time
	// Table is the catalog's record at that time. It must not be modified.
	Table *topology.Table
	Key   []byte
	// Kind is ChangePut, ChangeDelete or ChangeExpire.
	Kind tablebackup.ChangeKind
	// Old and New are nil if the row did not exist. Their Remaining counts from Time, and is at least 1 ns with a TTL.
	Old, New *tablebackup.Entry
	// Revision is that of the write. It rises with each write to the same hash tag, or to the same key without a tag.
	Revision uint64
	// OldRevision is that of the row's previous change. It is 0 if a backup has that change.
	OldRevision uint64
	// TransactionTables has the table of each change that the same write has made to keys with the same hash tag,
	// including this one. An expiry is a transaction of its own, although it may share its revision with others.
	TransactionTables []string
}

// RowChanges calls visit for the changes that a period has made to some tables, and stops at the first error. The
// changes of a row are in order, and so are all others except for a few milliseconds. Each is valid only during the
// call. Memory depends neither on the number of changes nor on the size of the tables.
//
// The result has the parts of the period in which changes of these tables may be missing, or have uncertain times. Even
// there, visit gets each change whose old row is known, and that may belong to the period.
func (x *Index) RowChanges(
	ctx context.Context, tables []string, period Period, read SourceReader, visit func(RowChange) error,
) (gaps []Gap, _ error) {
	timeline := x.Timeline(tables...)
	runs, known := x.runsIn(timeline, period), make(map[string]bool)
	if len(runs) == 0 {
		if _, err := timeline.Latest(); err != nil {
			return nil, err
		}
		_, err := timeline.find(period.From)
		return nil, fmt.Errorf("the archive has no part of that period: %w", err)
	}
	for _, r := range runs {
		l := lister{run: r, names: tables, known: known, read: read, visit: visit}
		if err := l.list(ctx, x); err != nil {
			return nil, err
		}
	}
	if i := slices.IndexFunc(tables, func(name string) bool { return !known[name] }); i >= 0 {
		return nil, missingTable(tables[i])
	}
	return timeline.gapsIn(period, runs), nil
}

func missingTable(name string) error {
	return fmt.Errorf(`the archive has no table %q in that period: "clusterkit table list" shows the names`, name)
}

// lister lists the changes of one run. It applies them to a copy of the tables, which gives it the old rows.
type lister struct {
	run   run
	names []string
	// known gets the names that a catalog has had.
	known map[string]bool
	read  SourceReader
	visit func(RowChange) error

	rows *rowCopy
	// tables has the record of each listed table that exists in the current round.
	tables map[string]*topology.Table
}

func (l *lister) list(ctx context.Context, x *Index) (err error) {
	if l.rows, err = openRowCopy(l.names, l.run.spans); err != nil {
		return err
	}
	defer l.rows.close()
	return x.replay(ctx, l.run.spans[0], l.run.last, func(state *State, round *Round) error {
		if err := l.findTables(*cmp.Or(round.Catalog, &state.Catalog)); err != nil {
			return err
		}
		if err := l.rows.prepare(state, round, l.read); err != nil {
			return err
		}
		for entry, err := range entriesByTime(round) {
			if err := cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			if err := l.applyEntry(entry, l.mayBeInPeriod(state, round, entry)); err != nil {
				return err
			}
		}
		return nil
	})
}

func (l *lister) findTables(catalog Catalog) error {
	l.tables = make(map[string]*topology.Table)
	for _, name := range l.names {
		if l.tables[name] = catalog.table(name); l.tables[name] == nil {
			continue
		}
		if l.known[name] = true; l.tables[name].Options.StateMachine {
			return fmt.Errorf(`%q is a state machine, and has no rows: restore it under another name, with `+
				`"clusterkit restore DIR --at TIME --table NAME --as OTHER"`, name)
		}
	}
	return nil
}

// mayBeInPeriod reports whether an entry has a time in the period, or has a later one that may be far too late.
func (l *lister) mayBeInPeriod(state *State, round *Round, entry timedEntry) bool {
	if !entry.time.After(l.run.To) {
		return !entry.time.Before(l.run.From)
	}
	hasOneClock := round.ClockStep == 0 && !state.Complete.IsZero()
	return hasOneClock && state.earliestTimeOf(entry.page, entry.LogEntry).Add(MaxLoss).Before(l.run.To)
}

// applyEntry applies an entry to the rows, and visits its changes if it is listed.
func (l *lister) applyEntry(entry timedEntry, isListed bool) error {
	var transactions map[transactionID][]string
	for _, change := range entry.Changes {
		rows := l.rows.of(change.Table, entry.page.Partition)
		if l.tables[change.Table] == nil || !rows.precedes(entry.Index) {
			continue
		}
		stored := storedChange{Change: change, clock: entry.Clock}
		if isListed {
			old, err := l.rows.get(rows, change.Table, change.Key)
			if err != nil {
				return err
			}
			if transactions == nil {
				transactions = transactionsOf(entry.LogEntry)
			}
			listed := RowChange{
				Time: entry.time, Table: l.tables[change.Table], Key: change.Key, Kind: change.Kind,
				Revision: change.Revision, Old: old.rowAt(entry.Clock), New: stored.rowAt(entry.Clock),
				ClusterID: l.run.last.file.ClusterID, OldRevision: old.Revision,
				TransactionTables: transactions[transactionOf(change)],
			}
			if listed.Old != nil || change.Kind != tablebackup.ChangeExpire { // An export omits an overdue row.
				if err := l.visit(listed); err != nil {
					return err
				}
			}
		}
		if err := l.rows.put(rows, stored); err != nil {
			return err
		}
	}
	return nil
}

// timedEntry is an entry with its page, and its time in the archive.
type timedEntry struct {
	tablebackup.LogEntry
	page *tablebackup.Page
	time time.Time
}

// entriesByTime yields the entries of all pages of a round, and stops after an error. It merges the pages, so it holds
// only one entry of each. An entry is valid only until the next.
func entriesByTime(round *Round) iter.Seq2[timedEntry, error] {
	type cursor struct {
		timedEntry
		next func() (tablebackup.LogEntry, error, bool)
	}
	return func(yield func(timedEntry, error) bool) {
		var cursors []*cursor // The last one has the oldest entry.
		advance := func(c *cursor) error {
			entry, err, ok := c.next()
			if ok && err == nil {
				c.LogEntry, c.time = entry, round.timeOf(c.page, entry)
				i, _ := slices.BinarySearchFunc(cursors, c, func(a, b *cursor) int {
					return cmp.Or(b.time.Compare(a.time), cmp.Compare(b.page.Partition, a.page.Partition))
				})
				cursors = slices.Insert(cursors, i, c)
			}
			return err
		}
		var err error
		for i := 0; i < len(round.Pages) && err == nil; i++ {
			next, stop := iter.Pull2(tablebackup.UnpackLog(round.Pages[i].Entries))
			defer stop()
			err = advance(&cursor{timedEntry: timedEntry{page: &round.Pages[i]}, next: next})
		}
		for len(cursors) > 0 && err == nil {
			oldest := cursors[len(cursors)-1]
			if cursors = cursors[:len(cursors)-1]; !yield(oldest.timedEntry, nil) {
				return
			}
			err = advance(oldest)
		}
		if err != nil {
			yield(timedEntry{}, err)
		}
	}
}

// rowAt returns the row after the change, at a later value of the partition's clock, or nil if there is none.
func (c storedChange) rowAt(clock time.Duration) *tablebackup.Entry {
	if c.Kind != tablebackup.ChangePut {
		return nil
	}
	row, _ := rowAt(c.Entry, c.clock, clock) // It exists until an entry expires it.
	return &row
}

type transactionID struct {
	revision uint64
	// scope is the hash tag. For an expiry, it is the key, and table is set too.
	scope, table string
}

func transactionOf(c tablebackup.Change) transactionID {
	if c.Kind == tablebackup.ChangeExpire {
		return transactionID{revision: c.Revision, scope: string(c.Key), table: c.Table}
	}
	tag, _ := ring.HashTag(string(c.Key))
	return transactionID{revision: c.Revision, scope: tag}
}

// transactionsOf returns the table of each change in each transaction of an entry.
func transactionsOf(entry tablebackup.LogEntry) map[transactionID][]string {
	transactions := make(map[transactionID][]string)
	for _, change := range entry.Changes {
		id := transactionOf(change)
		transactions[id] = append(transactions[id], change.Table)
	}
	return transactions
}
