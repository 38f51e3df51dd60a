package revert

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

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
	// obstacles says why the older changes of a row must stay.
	obstacles map[*row]Outcome
}

// plan returns the next step, which may have no rows. It sets the outcome that each change up to the end of the step
// has if the write succeeds, and changes nothing else.
func (g *group) plan(options Options) *step {
	inForce, obstacles := g.findInForce(), make(map[*row]Outcome)
	s := &step{group: g, targets: make(map[*row]*rowChange), obstacles: obstacles}
	for _, r := range g.rows {
		obstacles[r] = r.firstObstacle(inForce, options.ByValue)
	}
	for _, t := range g.transactions {
		isFree := true
		for _, c := range t.changes {
			if c.Gap != 0 {
				obstacles[c.row] = c.Gap
			} else if obstacle := obstacles[c.row]; inForce[t] && (obstacle == 0 || obstacle == Rewritten) {
				obstacles[c.row] = cmp.Or(c.row.absence, obstacle) // Options.ByValue alone would not help.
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
	if r.Obstacle != 0 || r.IsIntact || len(r.changes) == 0 {
		return r.Obstacle
	}
	hasListedValue := r.State.Hash == r.newest().NewHash || !inForce[r.newest().transaction]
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
		if c.isExpired && c.row.State.Hash == "" {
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
		size += c.writeSize()
		if newer := s.targets[c.row]; newer != nil {
			size -= newer.writeSize()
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

// writeSize returns the RowWrite.Size for taking back the change, and all newer ones of its row.
func (c *rowChange) writeSize() int {
	size := tablebackup.RowWrite{Row: c.row.Row}.Size()
	if c.targetHash != "" {
		size += c.OldBytes
	}
	return size
}

// confirm records that the write has taken effect with a revision.
func (s *step) confirm(revision uint64) {
	s.group.conflicts = 0
	for _, r := range s.rows {
		r.State, r.IsIntact, r.Delete = tablebackup.RowState{}, true, nil
		if hash := s.targets[r].targetHash; hash != "" {
			r.State = tablebackup.RowState{Revision: revision, Hash: hash}
		}
	}
	if s.isLast {
		for r, obstacle := range s.obstacles {
			r.Obstacle = obstacle
		}
		s.group.transactions = nil
		return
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
// an attempt has succeeded and its response was lost. It then confirms the step.
func (s *step) resolveConflict(states []tablebackup.RowState) {
	var revision uint64
	isConfirmed := true
	for i, r := range s.rows {
		revision = cmp.Or(revision, states[i].Revision)
		hasOneRevision := states[i].Hash == "" || (states[i].Revision == revision && states[i] != r.State)
		isConfirmed = isConfirmed && hasOneRevision && states[i].Hash == s.targets[r].targetHash
	}
	if isConfirmed {
		s.confirm(revision)
		return
	}
	s.group.conflicts++
	for i, r := range s.rows {
		if states[i] != r.State {
			r.State, r.IsIntact, r.Delete, r.InForceBelow = states[i], false, nil, 0
		}
	}
}
