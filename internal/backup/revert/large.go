package revert

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Large hash tags
//
// Suppose that a million transactions of one tenant have each added an order and raised the tenant's total. They do not
// fit in a window, so the store does what newGroups and findInForce do in memory:
//
//  1. It sorts the changes by row, and joins the rows of each transaction into one group.
//  2. It reads each row, and finds the changes that are in force if one looks at that row alone.
//  3. It extends those to whole transactions.
//  4. It sorts the changes by group, newest first. Only a group that exceeds a window is then divided.
//
// A rowRecord then tells each window what the newer ones have done with a row.

// allInForce is a rowRecord.InForceBelow.
const allInForce = math.MaxUint64

// largeTag is the state of those steps.
type largeTag struct {
	*run
	// input, byRow and byGroup are the tag's prefixes in those spaces.
	input, byRow, byGroup key
	// isAnyReverted means that a change has looked reverted in step 2.
	isAnyReverted bool
	// visited is the lowest revision that step 3 has reached, and queued is the length of its queue.
	visited, queued uint64
}

// rowSummary has what step 2 needs of a row's changes.
type rowSummary struct {
	newest *change
	oldest uint64
	// lastGap is the revision of the newest change with a Gap, or 0.
	lastGap uint64
}

func (r *run) revertLargeTag(ctx context.Context, tag string) error {
	t := &largeTag{
		run: r, input: spaceInput.key().text(tag), byRow: spaceByRow.key().text(tag),
		byGroup: spaceByGroup.key().text(tag),
	}
	for _, step := range []func(context.Context) error{
		r.revertWindow, t.sortByRow, t.readRows, t.extendToTransactions, t.sortByGroup, t.revertGroups, r.revertWindow,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *largeTag) sortByRow(ctx context.Context) error {
	for write, err := range t.store.writes(ctx, t.input) {
		if err != nil {
			return err
		}
		for _, changes := range splitTransactions(write, t.options.Partial) {
			for _, c := range changes {
				if err := t.store.set(t.byRow.row(c.row()).number(c.Revision), c); err != nil {
					return err
				}
			}
			if err := t.join(changes); err != nil {
				return err
			}
		}
	}
	return nil
}

// join gives the rows of a transaction one group. The node with the lowest hash becomes the root, which keeps the trees
// flat.
func (t *largeTag) join(changes []*change) (err error) {
	if len(changes) == 1 {
		return nil
	}
	roots := make([]key, len(changes))
	for i, c := range changes {
		if roots[i], err = t.rootOf(c.row()); err != nil {
			return err
		}
	}
	lowest := slices.MinFunc(roots, func(a, b key) int { return cmp.Compare(xxhash.Sum64(a), xxhash.Sum64(b)) })
	for _, root := range roots {
		if bytes.Equal(root, lowest) {
			continue
		}
		if err := t.store.sorted.Set(root, lowest); err != nil {
			return err
		}
	}
	return nil
}

// rootOf returns the root of a row's node. The nodes are in the order of the rows, so sortByGroup reads each block of
// the store only once.
func (t *largeTag) rootOf(row rowID) (key, error) {
	path := []key{spaceParents.key().row(row)}
	for {
		parent, err := t.store.sorted.Get(path[len(path)-1])
		if err != nil {
			return nil, err
		} else if parent == nil {
			break
		}
		path = append(path, parent)
	}
	root := path[len(path)-1]
	for _, node := range path[:max(len(path)-2, 0)] {
		if err := t.store.sorted.Set(node, root); err != nil {
			return nil, err
		}
	}
	return root, nil
}

// eachByRow calls visit for each change with its Gap, ordered by row and revision.
func (t *largeTag) eachByRow(ctx context.Context, visit func(c *change, isOldest bool) error) error {
	var last *change
	isOldest := true
	for c, err := range t.store.changes(ctx, t.byRow, nil) {
		if err == nil && last != nil {
			isSameRow := last.row() == c.row()
			if isSameRow {
				last.Gap, err = t.findGap(last, c)
			}
			if err == nil {
				err = visit(last, isOldest)
			}
			isOldest = !isSameRow
		}
		if last = c; err != nil {
			return err
		}
	}
	return visit(last, isOldest)
}

func (t *largeTag) readRows(ctx context.Context) error {
	if err := t.history.catchUp(ctx); err != nil {
		return err
	}
	var rows []rowSummary
	weight := 0
	err := t.eachByRow(ctx, func(c *change, isOldest bool) error {
		if isOldest && weight >= t.options.windowBytes {
			if err := t.readBatch(ctx, rows); err != nil {
				return err
			}
			rows, weight = nil, 0
		}
		if isOldest {
			rows, weight = append(rows, rowSummary{oldest: c.Revision}), weight+c.weight()
		}
		row := &rows[len(rows)-1]
		if row.newest = c; c.Gap != 0 {
			row.lastGap = c.Revision
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.readBatch(ctx, rows)
}

// readBatch stores the first records of some rows.
func (t *largeTag) readBatch(ctx context.Context, rows []rowSummary) error {
	newest := make([]*change, len(rows))
	for i, row := range rows {
		newest[i] = row.newest
	}
	states, err := t.read(ctx, newest)
	if err != nil {
		return err
	}
	for i, row := range rows {
		record := newRowRecord(row.newest, states[i])
		record.Oldest, record.InForceBelow = row.oldest, allInForce
		switch {
		case record.hasListedRevision():
		case row.oldest != row.newest.Revision:
			record.InForceBelow = 0
			err = t.raise(ctx, row.newest.row(), &record, row.lastGap)
		case record.looksReverted(row.newest.revertedHash(t.options.Now)):
			record.InForceBelow = row.oldest
		}
		if t.isAnyReverted = t.isAnyReverted || record.InForceBelow != allInForce; err != nil {
			return err
		}
		if err := t.store.set(spaceRows.key().row(row.newest.row()), &record); err != nil {
			return err
		}
	}
	return t.history.catchUp(ctx) // The logs do not wait.
}

// raise puts a row's changes in force up to a revision, and from there up to the next that looks reverted. It queues
// those that step 3 has already visited.
func (t *largeTag) raise(ctx context.Context, row rowID, record *rowRecord, revision uint64) error {
	for c, err := range t.store.changes(ctx, t.byRow.row(row), key{}.number(record.InForceBelow)) {
		if err != nil {
			return err
		}
		if c.Revision > revision && record.looksReverted(c.revertedHash(t.options.Now)) {
			record.InForceBelow = c.Revision
			return nil
		}
		if t.visited != 0 && c.Revision >= t.visited && c.Revision != revision {
			if err := t.store.set(spaceQueue.key().number(t.queued), &c.Revision); err != nil {
				return err
			}
			t.queued++
		}
	}
	record.InForceBelow = allInForce
	return nil
}

func (t *largeTag) extendToTransactions(ctx context.Context) error {
	if t.options.Partial || !t.isAnyReverted {
		return nil
	}
	extend := func(prefix key) error {
		for write, err := range t.store.writes(ctx, prefix) {
			if err != nil {
				return err
			}
			if t.visited == 0 || write[0].Revision < t.visited {
				t.visited = write[0].Revision
			}
			for _, changes := range splitTransactions(write, false) {
				if err := t.extendTo(ctx, changes); err != nil {
					return err
				}
			}
		}
		return nil
	}
	err := extend(t.input)
	for next := uint64(0); next < t.queued && err == nil; next++ {
		var revision uint64
		if revision, err = t.store.get[uint64](spaceQueue.key().number(next)); err == nil {
			err = extend(t.input.descending(revision))
		}
	}
	return err
}

// extendTo puts all changes of a transaction in force if one of them is.
func (t *largeTag) extendTo(ctx context.Context, changes []*change) (err error) {
	if len(changes) == 1 {
		return nil
	}
	records, isInForce := make([]rowRecord, len(changes)), false
	for i, c := range changes {
		if records[i], err = t.store.get[rowRecord](spaceRows.key().row(c.row())); err != nil {
			return err
		}
		isInForce = isInForce || c.Revision < records[i].InForceBelow
	}
	for i, c := range changes {
		if !isInForce || c.Revision < records[i].InForceBelow {
			continue
		}
		if err := t.raise(ctx, c.row(), &records[i], c.Revision); err != nil {
			return err
		}
		if err := t.store.set(spaceRows.key().row(c.row()), &records[i]); err != nil {
			return err
		}
	}
	return nil
}

func (t *largeTag) sortByGroup(ctx context.Context) error {
	var group uint64
	return t.eachByRow(ctx, func(c *change, isOldest bool) error {
		if isOldest {
			root, err := t.rootOf(c.row())
			if err != nil {
				return err
			}
			group = xxhash.Sum64(root) | 1 // If two roots have the same hash, that only joins their groups.
		}
		c.Group = group
		return t.store.set(t.byGroup.number(group).descending(c.Revision).row(c.row()), c)
	})
}

func (t *largeTag) revertGroups(ctx context.Context) error {
	var group uint64
	weight := 0 // of the group's changes in the window
	for write, err := range t.store.writes(ctx, t.byGroup) {
		switch {
		case err != nil:
		case write[0].Group != group:
			group, weight, err = write[0].Group, 0, t.endGroup(ctx)
		case weight >= t.options.windowBytes:
			weight, err = 0, t.revertWindow(ctx)
		}
		if err != nil {
			return err
		}
		t.add(write)
		for _, c := range write {
			weight += c.weight()
		}
	}
	return nil
}

// loadRows is readRows for a large hash tag.
func (r *run) loadRows(ctx context.Context, rows []*row) (err error) {
	for _, row := range rows {
		if row.rowRecord, err = r.store.get[rowRecord](spaceRows.key().row(row.id())); err != nil {
			return err
		}
	}
	return r.history.catchUp(ctx)
}

// saveRows stores the records that a later window may need.
func (r *run) saveRows(rows []*row) error {
	for _, row := range rows {
		if row.Oldest == row.oldestInWindow {
			continue
		}
		if err := r.store.set(spaceRows.key().row(row.id()), &row.rowRecord); err != nil {
			return err
		}
	}
	return nil
}
