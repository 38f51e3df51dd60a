package revert

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// row is a row with listed changes.
type row struct {
	tablebackup.Row
	// changes has those that the run has not yet taken back, oldest first.
	changes []*rowChange
	// state is the result of the last read or write.
	state tablebackup.RowState
	// isIntact means that the row has had no write since its newest listed change, except from this run.
	isIntact bool
}

// rowChange is a change with its place in a row and in a transaction.
type rowChange struct {
	*Change
	row         *row
	transaction *transaction
	// index is the position in row.changes.
	index int
	// precedesGap means that an unlisted write lies between this change and the next listed one.
	precedesGap bool
	// hasExpired means that the old value has no time left, so a revert leaves the row absent.
	hasExpired bool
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

// newGroups arranges changes that are ordered by revision.
func newGroups(changes []*Change, options Options) (groups []*group) {
	rows := make(map[rowID]*row)
	transactions := make(map[transactionID]*transaction)
	var ordered []*row
	for _, c := range changes {
		r := rows[c.row()]
		if r == nil {
			r = &row{Row: tablebackup.Row{Table: c.Table, Key: c.Key}}
			rows[c.row()] = r
			ordered = append(ordered, r)
		}
		id := c.transactionID()
		if options.Partial {
			id.alone = c.row()
		}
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
	return groups
}

// add appends a change to the row and to its transaction.
func (r *row) add(c *Change, t *transaction, options Options) {
	if len(r.changes) > 0 {
		last := r.newest()
		skipsRevision := c.Previous != 0 && c.Previous != last.Revision
		last.precedesGap = last.NewHash != c.oldHash || skipsRevision
	}
	isPastDeadline := c.Old != nil && c.Old.Deadline != 0 && !options.Now.Before(time.Unix(0, c.Old.Deadline))
	added := &rowChange{
		Change: c, row: r, transaction: t, index: len(r.changes), hasExpired: c.IsExpiry || isPastDeadline,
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

func (r *row) newest() *rowChange { return r.changes[len(r.changes)-1] }

// setFirstState records the first read of the row.
func (r *row) setFirstState(state tablebackup.RowState) {
	r.state = state
	r.isIntact = state.Hash == r.newest().NewHash && (state.Hash == "" || state.Revision == r.newest().Revision)
}

// revertedHash returns the RowState.Hash of the row once the change is taken back.
func (c *rowChange) revertedHash() string {
	if c.hasExpired {
		return ""
	}
	return c.oldHash
}

// revertingWrite returns the write that takes back the change, and all newer ones of its row.
func (c *rowChange) revertingWrite() tablebackup.RowWrite {
	write := tablebackup.RowWrite{Row: c.row.Row, IfRevision: c.row.state.Revision}
	if old := c.Old; c.revertedHash() != "" {
		write.Content = &tablebackup.RowContent{
			Value: old.Value, TTL: old.TTL, Remaining: old.Remaining, Deadline: old.Deadline,
			InheritsTTL: old.InheritsTTL,
		}
	}
	return write
}

// looksReverted reports whether the row is as a revert down to this change would leave it.
func (c *rowChange) looksReverted() bool {
	r := c.row
	hasListedRevision := r.isIntact && r.state.Hash != ""
	return !hasListedRevision && r.state.Hash == c.revertedHash()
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
	raise := func(r *row, count int) {
		for count < len(r.changes) && !r.changes[count].looksReverted() {
			count++
		}
		for _, c := range r.changes[counts[r]:count] {
			if !inForce[c.transaction] {
				inForce[c.transaction] = true
				unvisited = append(unvisited, c.transaction)
			}
		}
		counts[r] = count
	}
	for _, r := range g.rows {
		beforeLastGap := 0
		for _, c := range r.changes {
			if c.precedesGap {
				beforeLastGap = c.index + 1
			}
		}
		raise(r, beforeLastGap)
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

// step is the next write of a group.
type step struct {
	group *group
	// passed has the transactions that the write settles, newest first.
	passed []*transaction
	// rows has the rows to write, and targets has the oldest change that the write takes back in each.
	rows    []*row
	targets map[*row]*rowChange
	// size is the sum of RowWrite.Size.
	size int
	// isLast is false if further transactions did not fit.
	isLast bool
}

// plan returns the next step, which may have no rows. It sets the outcome that each change up to the end of the step
// has if the write succeeds, and changes nothing else.
func (g *group) plan(options Options) *step {
	s := &step{group: g, targets: make(map[*row]*rowChange)}
	inForce := g.findInForce()
	// obstacles says why the older changes of a row must stay.
	obstacles := make(map[*row]Outcome)
	for _, r := range g.rows {
		obstacles[r] = r.firstObstacle(inForce, options.ByValue)
	}
	for _, t := range g.transactions {
		isFree := true
		for _, c := range t.changes {
			if c.precedesGap {
				obstacles[c.row] = Overwritten
			}
			isFree = isFree && obstacles[c.row] == 0
		}
		switch {
		case !inForce[t] && isFree:
			t.markAlreadyReverted()
			s.passed = append(s.passed, t)
		case !inForce[t]:
			t.leave(obstacles, Rewritten, Rewritten)
			t.markAlreadyReverted()
		case !isFree:
			t.leave(obstacles, TransactionLeft, NewerLeft)
		case g.conflicts >= maxConflicts:
			t.leave(obstacles, Busy, Busy)
		case s.tryAdd(t, cmp.Or(options.maxRows, tablebackup.MaxRevertRows)):
		case len(s.rows) > 0:
			return s
		default:
			t.leave(obstacles, TooLarge, NewerLeft)
		}
	}
	s.isLast = true
	return s
}

// firstObstacle returns why the revert must not write the row, or 0 if it may.
func (r *row) firstObstacle(inForce map[*transaction]bool, byValue bool) Outcome {
	if r.isIntact || len(r.changes) == 0 {
		return 0
	}
	hasListedValue := r.state.Hash == r.newest().NewHash || !inForce[r.newest().transaction]
	switch {
	case !hasListedValue:
		return Overwritten
	case byValue:
		return 0
	}
	return Rewritten
}

func (t *transaction) markAlreadyReverted() {
	for _, c := range t.changes {
		c.Outcome = AlreadyReverted
		if c.hasExpired && c.row.state.Hash == "" {
			c.Outcome = Expired
		}
	}
}

// leave gives each change the obstacle of its row. In a row without one, the change gets reason, and the older changes
// get olderReason.
func (t *transaction) leave(obstacles map[*row]Outcome, reason, olderReason Outcome) {
	for _, c := range t.changes {
		c.Outcome = cmp.Or(obstacles[c.row], reason)
		obstacles[c.row] = cmp.Or(obstacles[c.row], olderReason)
	}
}

// tryAdd makes the step take back a transaction too. It reports false if the result would not fit in one write.
func (s *step) tryAdd(t *transaction, maxRows int) bool {
	rows, size := len(s.rows), s.size
	for _, c := range t.changes {
		size += c.revertingWrite().Size()
		if newer := s.targets[c.row]; newer != nil {
			size -= newer.revertingWrite().Size()
		} else {
			rows++
		}
	}
	if rows > maxRows || size > tablebackup.MaxRevertBytes {
		return false
	}
	for _, c := range t.changes {
		if s.targets[c.row] == nil {
			s.rows = append(s.rows, c.row)
		}
		s.targets[c.row] = c
		c.Outcome = Reverted
	}
	s.size = size
	s.passed = append(s.passed, t)
	return true
}

func (s *step) write() tablebackup.RevertWrite {
	write := make(tablebackup.RevertWrite, len(s.rows))
	for i, r := range s.rows {
		write[i] = s.targets[r].revertingWrite()
	}
	return write
}

// confirm records that the write has taken effect with a revision.
func (s *step) confirm(revision uint64) {
	s.group.conflicts = 0
	for _, r := range s.rows {
		r.state, r.isIntact = tablebackup.RowState{}, true
		if hash := s.targets[r].revertedHash(); hash != "" {
			r.state = tablebackup.RowState{Revision: revision, Hash: hash}
		}
	}
	isPassed := make(map[*transaction]bool, len(s.passed))
	for _, t := range s.passed {
		isPassed[t] = true
		for _, c := range t.changes {
			c.row.changes = c.row.changes[:c.index]
		}
	}
	s.group.transactions = slices.DeleteFunc(s.group.transactions, func(t *transaction) bool { return isPassed[t] })
}

// resolveConflict takes the states of the step's rows after a conflict. If they are all as the write would leave them,
// an attempt has succeeded and its response was lost. It then confirms the step, and reports true.
func (s *step) resolveConflict(states []tablebackup.RowState) (isConfirmed bool) {
	var revision uint64
	isConfirmed = true
	for i, r := range s.rows {
		revision = cmp.Or(revision, states[i].Revision)
		hasOneRevision := states[i].Hash == "" || (states[i].Revision == revision && states[i] != r.state)
		isConfirmed = isConfirmed && hasOneRevision && states[i].Hash == s.targets[r].revertedHash()
	}
	if isConfirmed {
		s.confirm(revision)
		return true
	}
	s.group.conflicts++
	for i, r := range s.rows {
		if states[i] != r.state {
			r.state, r.isIntact = states[i], false
		}
	}
	return false
}
