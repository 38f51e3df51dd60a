package hooks

import (
	"cmp"
	"context"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// state is what the dispatcher does for a partition.
//
//	resting ──topology changed──▶ queued ──slot──▶ working ──nothing left──▶ resting
//	                                ▲                 │ a hook failed, or an acknowledgement had no effect yet
//	                                └──── pausing ◀───┘
type state uint8

const (
	resting state = iota
	queued
	working
	pausing
)

// delivery is what the hooks were told of one partition, and how far its newest
// assignment is.
type delivery struct {
	state  state
	again  bool               // working, and something has changed meanwhile
	cancel context.CancelFunc // working: ends the context of the hooks
	retry  *time.Timer        // pausing: ends the pause

	delivered topology.Assignment // the newest that succeeded; zero while that is not known
	begun     topology.Assignment // handed out after delivered, without success; zero for none
	told      []copyOf            // copies of other nodes that ChangeFuncs were told of
	resumed   bool                // what comes next may have been delivered before
	since     time.Time           // when the assignment to be delivered was first seen; zero for none

	// Of the assignment in work: the role before it, the calls and acknowledgements
	// so far, and how many hooks of each form have succeeded, in the order in
	// which they were registered.
	assignment  topology.Assignment
	before      topology.Role
	attempt     int
	acked       bool // it was delivered, and waits for the effect of its acknowledgement
	ackAttempt  int
	failing     time.Time // since when its calls have failed; zero for none
	gaveUp      string    // the last error of a copy that was given up
	transitions int
	changes     int
}

// take makes an assignment the one in work. The caller holds mu.
func (b *delivery) take(assignment topology.Assignment) {
	if assignment == b.assignment {
		return
	}
	b.assignment, b.before = assignment, b.delivered.Role
	if b.begun != (topology.Assignment{}) {
		b.before = b.begun.Role
	}
	b.attempt, b.ackAttempt, b.transitions, b.changes = 0, 0, 0, 0
	b.failing, b.gaveUp = time.Time{}, ""
}

// begin notes that an assignment is handed out. From then on its end must be told,
// even if no call succeeds: a copy that was begun may have left data behind. The
// caller holds mu.
func (d *Dispatcher) begin(j *job, b *delivery) {
	hooked := len(j.transitions)+len(j.changes) > 0
	if j.assignment == b.delivered && b.begun == (topology.Assignment{}) {
		b.before = j.assignment.Role // only the hook is new
	}
	if b.attempt++; b.attempt > 1 && hooked {
		d.stats.Retries++
	}
	b.begun = j.assignment
	j.transition.Before, j.transition.Attempt, j.transition.Resumed = b.before, b.attempt, b.resumed
}

// giveUp decides whether a copy has failed for good: too often and for too
// long, although there was somebody to copy from. (A partition without such a
// node is offline; when it is not any more, its copies are of a new session,
// and what failed meanwhile does not count.) Other assignments are tried for ever:
// nobody else can do them. The caller holds mu.
func (d *Dispatcher) giveUp(b *delivery, j job, err error) bool {
	if b.failing.IsZero() {
		b.failing = time.Now()
	}
	if j.assignment.Role != topology.RoleLearner || len(j.transition.Sources) == 0 ||
		b.attempt < d.c.GiveUpAttempts || time.Since(b.failing) < d.c.GiveUpAfter {
		return false
	}
	b.gaveUp = problem(err)
	d.stats.GivenUp++
	return true
}

// problem makes an error's text fit for the topology: one line, printable, not
// long, and never empty.
func problem(err error) string {
	const most = 256
	text, _, _ := strings.Cut(err.Error(), "\n")
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == utf8.RuneError {
			return -1
		}
		return r
	}, text)
	text = strings.ToValidUTF8(text[:min(len(text), most)], "") // without a rune that was cut
	return cmp.Or(text, "the hook failed")
}

// pauseBefore returns the pause before the next attempt.
func pauseBefore(attempt int) time.Duration { return wakeup.Backoff(attempt, backoffMin, backoffMax) }
