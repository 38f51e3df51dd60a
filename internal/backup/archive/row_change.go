package archive

import (
	"cmp"
	"context"
	"fmt"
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
// call. The result has the parts of the period from which changes may be missing.
func (x *Index) RowChanges(
	ctx context.Context, tables []string, period Period, read SourceReader, visit func(RowChange) error,
) (gaps []Gap, _ error) {
	timeline := x.Timeline()
	if _, err := timeline.Latest(); err != nil {
		return nil, err
	}
	runs, known := timeline.runsIn(period), make(map[string]bool)
	if len(runs) == 0 {
		_, err := timeline.find(period.From)
		return nil, fmt.Errorf("the archive has no part of that period: %w", err)
	}
	for i, r := range runs {
		l := lister{period: period, names: tables, known: known, visit: visit}
		for _, before := range runs[:i] {
			l.skip(before, r)
		}
		if err := l.list(ctx, x, r, read); err != nil {
			return nil, err
		}
	}
	if i := slices.IndexFunc(tables, func(name string) bool { return !known[name] }); i >= 0 {
		return nil, missingTable(tables[i])
	}
	return timeline.gapsIn(period), nil
}

// gapsIn returns the parts of a period that a restore would refuse.
func (t *Timeline) gapsIn(period Period) (gaps []Gap) {
	rest := []Period{period}
	for _, p := range t.Periods {
		rest = without(rest, p)
	}
	for _, p := range rest {
		if !t.isJustAfterEnd(p.From) || !t.isJustAfterEnd(p.To) {
			cause, _ := t.explain(p)
			gaps = append(gaps, Gap{Period: p, Cause: cause})
		}
	}
	return gaps
}

func missingTable(name string) error {
	return fmt.Errorf(`the archive has no table %q in that period: "clusterkit table list" shows the names`, name)
}

// run is a sequence of spans between which no change is missing.
type run struct {
	Period
	first, last placedSpan
}

// runsIn returns the runs in a period, in order. Each has the spans that its rounds in the period need.
func (t *Timeline) runsIn(period Period) (runs []run) {
	for _, s := range t.spans {
		if s.Cause != "" {
			continue
		}
		i := slices.IndexFunc(runs, func(r run) bool { return r.first.Origin == s.Origin })
		switch {
		case i < 0:
			runs = append(runs, run{Period: s.Period, first: s, last: s})
		case !runs[i].To.After(s.From) && !s.From.After(period.From): // A later full backup saves work.
			runs[i] = run{Period: s.Period, first: s, last: s}
		case runs[i].To.Before(period.To) || s.overlaps(period):
			runs[i].last, runs[i].From, runs[i].To = s, earlier(runs[i].From, s.From), later(runs[i].To, s.To)
		}
	}
	runs = slices.DeleteFunc(runs, func(r run) bool { return r.To.Before(period.From) || r.From.After(period.To) })
	// The runs of one archive keep the order of their rounds, even if its clock was set back.
	starts := make(map[string]time.Time)
	for i, r := range runs {
		runs[i].From = later(r.From, starts[r.first.file.Archive])
		starts[r.first.file.Archive] = runs[i].From
	}
	slices.SortStableFunc(runs, func(a, b run) int { return a.From.Compare(b.From) })
	return runs
}

// lister lists the changes of one run. It applies them to a copy of the tables, which gives it the old rows.
type lister struct {
	period Period
	names  []string
	// known gets the names that a catalog has had.
	known map[string]bool
	visit func(RowChange) error
	// listedRound is the last round whose changes the lister of an earlier run has listed, or 0.
	listedRound uint64

	clusterID string
	sources   []Source
	rows      *scratch
	// snapshotIndexes has the entry up to which the sources have each partition.
	snapshotIndexes map[int]uint64
}

// skip keeps the lister of a run from repeating the changes of an earlier run. Only times can show that for two
// archives, but within one, the clock may have been set back.
func (l *lister) skip(before, own run) {
	if before.last.file.Archive != own.last.file.Archive {
		l.period.From = later(l.period.From, before.To)
	} else if before.last.Last < own.last.Last {
		l.listedRound = max(l.listedRound, before.last.Last)
	}
}

func (l *lister) list(ctx context.Context, x *Index, r run, read SourceReader) (err error) {
	if l.rows, err = openScratch(); err != nil {
		return err
	}
	defer l.rows.close()
	l.clusterID, l.sources, l.snapshotIndexes = r.first.file.ClusterID, r.first.Sources, make(map[int]uint64)
	for i := range l.sources {
		if err := l.loadSource(i, read); err != nil {
			return err
		}
	}
	return x.replay(ctx, r.first, r.last, l.listRound)
}

// loadSource stores the rows of the partitions that start from a source. It reads the file twice, because only the end
// of a snapshot shows that it is complete.
func (l *lister) loadSource(index int, read SourceReader) error {
	complete := make(map[uint64]bool)
	eachPart := func(visit func(*tablebackup.Part) error) error {
		return read(l.sources[index], func(chunk *tablebackup.Chunk) (err error) {
			for i := 0; i < len(chunk.Parts) && err == nil; i++ {
				snapshot := chunk.Parts[i].Snapshot
				if snapshot.Machine.Name == "" && sourceOf(l.sources, snapshot.Partition) == index {
					err = visit(&chunk.Parts[i])
				}
			}
			return err
		})
	}
	err := eachPart(func(part *tablebackup.Part) error {
		if part.Last {
			complete[part.Snapshot.ID], l.snapshotIndexes[part.Snapshot.Partition] = true, part.Snapshot.Index
		}
		return nil
	})
	if err != nil {
		return err
	}
	return eachPart(func(part *tablebackup.Part) (putErr error) {
		err := tablebackup.Unpack(part.Entries, func(row tablebackup.Entry) {
			if complete[part.Snapshot.ID] && slices.Contains(l.names, row.Table) && putErr == nil {
				put := tablebackup.Change{Kind: tablebackup.ChangePut, Entry: row}
				putErr = l.rows.put(storedChange{Change: put, clock: part.Snapshot.Clock})
			}
		})
		return cmp.Or(err, putErr)
	})
}

func (l *lister) listRound(state *State, round *Round) error {
	catalog := *cmp.Or(round.Catalog, &state.Catalog)
	tables := make(map[string]*topology.Table)
	for _, name := range l.names {
		if tables[name] = catalog.table(name); tables[name] == nil {
			continue
		}
		if l.known[name] = true; tables[name].Options.StateMachine {
			return fmt.Errorf(`%q is a state machine, and has no rows: restore it under another name, with `+
				`"clusterkit restore DIR --at TIME --table NAME --as OTHER"`, name)
		}
	}
	var changes []RowChange
	for i := range round.Pages {
		page := &round.Pages[i]
		if state.Rounds < l.sources[sourceOf(l.sources, page.Partition)].After {
			continue
		}
		for entry, err := range tablebackup.UnpackLog(page.Entries) {
			if err == nil && entry.Index > l.snapshotIndexes[page.Partition] {
				changes, err = l.applyEntry(changes, entry, round.timeOf(page, entry), tables)
			}
			if err != nil {
				return err
			}
		}
	}
	if state.Rounds < l.listedRound {
		return nil
	}
	slices.SortStableFunc(changes, func(a, b RowChange) int { return a.Time.Compare(b.Time) })
	for _, change := range changes {
		if err := l.visit(change); err != nil {
			return err
		}
	}
	return nil
}

// applyEntry applies an entry to the rows, and appends its changes if it is in the period.
func (l *lister) applyEntry(
	changes []RowChange, entry tablebackup.LogEntry, at time.Time, tables map[string]*topology.Table,
) ([]RowChange, error) {
	var transactions map[transactionID][]string
	for _, change := range entry.Changes {
		if tables[change.Table] == nil {
			continue
		}
		stored := storedChange{Change: change, clock: entry.Clock}
		if l.period.contains(at) {
			old, err := l.rows.get(change.Table, change.Key)
			if err != nil {
				return nil, err
			}
			if transactions == nil {
				transactions = transactionsOf(entry)
			}
			listed := RowChange{
				Time: at, Table: tables[change.Table], Key: change.Key, Kind: change.Kind, Revision: change.Revision,
				Old: old.rowAt(entry.Clock), New: stored.rowAt(entry.Clock),
				ClusterID: l.clusterID, OldRevision: old.Revision,
				TransactionTables: transactions[transactionOf(change)],
			}
			if listed.Old != nil || change.Kind != tablebackup.ChangeExpire { // An export omits an overdue row.
				changes = append(changes, listed)
			}
		}
		if err := l.rows.put(stored); err != nil {
			return nil, err
		}
	}
	return changes, nil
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
