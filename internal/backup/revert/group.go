package revert

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// row is a row with listed changes in a window.
type row struct {
	tablebackup.Row
	rowRecord
	// changes has those of the window that the run has not yet taken back, oldest first.
	changes []*rowChange
	// oldestInWindow is the revision of the first of those.
	oldestInWindow uint64
	// absence, unless it is 0, says why the run must not bring the row back.
	absence Outcome
}

// rowRecord is what a run knows of a row. It passes from one window to the next.
type rowRecord struct {
	_ struct{} `cbor:",toarray"`
	// State is the result of the last read or write.
	State tablebackup.RowState
	// IsIntact means that State is as the newest listed change or this run has left it.
	IsIntact bool
	// Delete is the newest listed change while the row is intact, absent, and not written by this run. It may be nil.
	Delete *change
	// Obstacle, unless it is 0, is why an earlier window has left a change. The older ones must then stay too.
	Obstacle Outcome

	// The rest is zero unless the hash tag is large.

	// Oldest is the revision of the oldest listed change.
	Oldest uint64
	// InForceBelow is a revision that exactly the changes in force precede. A conflict resets it.
	InForceBelow uint64
}

// rowChange is a change with its place in a row and in a transaction.
type rowChange struct {
	*change
	row         *row
	transaction *transaction
	// index is the position in row.changes.
	index int
	// targetHash is the revertedHash, and isExpired is hasExpired.
	targetHash string
	isExpired  bool
}

// transaction has the changes that a revert takes back together. Their rows are distinct.
type transaction struct{ changes []*rowChange }

// group is a set of transactions that share no row with others. They have one hash tag, so one write can revert them
// all, unless they are too many. Most groups have one row.
type group struct {
	rows []*row
	// transactions has those that the run has not yet taken back, newest first.
	transactions []*transaction
	// conflicts counts the attempts that other writers have foiled since the last successful one.
	conflicts int
}

// newGroups arranges changes that are ordered by revision. The records of the rows are zero.
func newGroups(changes []*change, options Options) (groups []*group, ordered []*row) {
	rows := make(map[rowID]*row)
	transactions := make(map[transactionID]*transaction)
	for _, c := range changes {
		r := rows[c.row()]
		if r == nil {
			r = &row{Row: tablebackup.Row{Table: c.Table, Key: c.Key}, oldestInWindow: c.Revision}
			rows[c.row()] = r
			ordered = append(ordered, r)
		}
		id := transactionOf(c.row(), c.Revision, c.IsExpiry || options.Partial)
		if transactions[id] == nil {
			transactions[id] = &transaction{}
		}
		r.add(c, transactions[id], options)
	}
	seenRows, seenTransactions := make(map[*row]bool), make(map[*transaction]bool)
	for _, first := range ordered {
		if !seenRows[first] {
			groups = append(groups, collectGroup(first, seenRows, seenTransactions))
		}
	}
	return groups, ordered
}

// add appends a change to the row and to its transaction.
func (r *row) add(c *change, t *transaction, options Options) {
	added := &rowChange{
		change: c, row: r, transaction: t, index: len(r.changes),
		targetHash: c.revertedHash(options.Now), isExpired: c.hasExpired(options.Now),
	}
	r.changes = append(r.changes, added)
	t.changes = append(t.changes, added)
}

// collectGroup returns all that a search from one row reaches through transactions, and marks it as seen.
func collectGroup(first *row, seenRows map[*row]bool, seenTransactions map[*transaction]bool) *group {
	g := &group{rows: []*row{first}}
	seenRows[first] = true
	for next := 0; next < len(g.rows); next++ {
		for _, c := range g.rows[next].changes {
			if seenTransactions[c.transaction] {
				continue
			}
			seenTransactions[c.transaction] = true
			g.transactions = append(g.transactions, c.transaction)
			for _, sibling := range c.transaction.changes {
				if !seenRows[sibling.row] {
					seenRows[sibling.row] = true
					g.rows = append(g.rows, sibling.row)
				}
			}
		}
	}
	slices.SortStableFunc(g.transactions, func(a, b *transaction) int {
		return cmp.Compare(b.changes[0].Revision, a.changes[0].Revision)
	})
	return g
}

func (r *row) id() rowID { return rowID{table: r.Table, key: string(r.Key)} }

func (r *row) newest() *rowChange { return r.changes[len(r.changes)-1] }

// newRowRecord returns the record of a row after its first read.
func newRowRecord(newest *change, state tablebackup.RowState) rowRecord {
	r := rowRecord{State: state}
	r.IsIntact = state.Hash == newest.NewHash && (state.Hash == "" || state.Revision == newest.Revision)
	if r.IsIntact && state.Hash == "" {
		r.Delete = newest
	}
	return r
}

// hasListedRevision reports whether the row's revision proves that no change of it is reverted.
func (r *rowRecord) hasListedRevision() bool { return r.IsIntact && r.State.Hash != "" }

// looksReverted reports whether the row is as a revert down to a change would leave it.
func (r *rowRecord) looksReverted(revertedHash string) bool {
	return !r.hasListedRevision() && r.State.Hash == revertedHash
}

// findInForce returns the transactions that still need a revert. The others are the largest set that an earlier run
// could have taken back to arrive at the current rows.
//
// Suppose that a row went from A to B to A to B, and has A from a later write. The first and the third change both
// look reverted. The search prefers the oldest, because a revert would have gone that far. Now suppose that the first
// change has a transaction whose other row still has its new value. That transaction is then in force, and so is the
// second change, which does not look reverted. The search stops at the third.
func (g *group) findInForce() map[*transaction]bool {
	inForce := make(map[*transaction]bool)
	var unvisited []*transaction
	// counts has the number of each row's changes that are in force. Those are always its oldest.
	counts := make(map[*row]int)
	set := func(r *row, count int) {
		for _, c := range r.changes[counts[r]:count] {
			if !inForce[c.transaction] {
				inForce[c.transaction] = true
				unvisited = append(unvisited, c.transaction)
			}
		}
		counts[r] = count
	}
	raise := func(r *row, count int) {
		for count < len(r.changes) && !r.looksReverted(r.changes[count].targetHash) {
			count++
		}
		set(r, count)
	}
	for _, r := range g.rows {
		if r.InForceBelow != 0 { // large.go has made this search across all windows.
			set(r, r.countThroughLast(func(c *rowChange) bool { return c.Revision < r.InForceBelow }))
		} else {
			raise(r, r.countThroughLast(func(c *rowChange) bool { return c.Gap != 0 }))
		}
	}
	for next := 0; next < len(unvisited); next++ {
		for _, c := range unvisited[next].changes {
			if c.index >= counts[c.row] {
				raise(c.row, c.index+1)
			}
		}
	}
	return inForce
}

// countThroughLast returns the number of changes up to the last one that matches.
func (r *row) countThroughLast(matches func(*rowChange) bool) int {
	count := len(r.changes)
	for count > 0 && !matches(r.changes[count-1]) {
		count--
	}
	return count
}
