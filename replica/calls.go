package replica

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

const (
	// remembered is of how many lanes a partition keeps the last answer: see lanes.go.
	remembered = 1 << 14
	// remember is how long answers to calls with an ID are kept.
	remember = 10 * time.Minute
)

// calls are the remembered answers of a partition: to calls with an ID of the caller's, and
// to all others.
type calls struct{ named, others once.Answers }

func (c *calls) of(named bool) *once.Answers {
	if named {
		return &c.named
	}
	return &c.others
}

// find returns the first answer to a call that was carried out before. Now is the calendar
// as the primary has stamped it, in milliseconds.
func (c *calls) find(call once.Call, named bool, now uint64) (first []byte, found bool, err error) {
	// Both calendars must have come that far: one that is wrong forgets nothing.
	if t := min(now, call.Made); named && t > millis(remember) {
		c.named.Forget(t - millis(remember))
	}
	return c.look(call, named)
}

// look is find that forgets nothing.
func (c *calls) look(call once.Call, named bool) (first []byte, found bool, err error) {
	if named {
		return c.named.Find(call)
	}
	if first, found, err = c.others.FindTurn(call); err != nil {
		err = behind{err, c.others.Horizon()}
	}
	return first, found, err
}

// behind is why the call of a lane is refused, with the earliest time of one that is not. That is ahead of
// the clock when callers have heard one that was taken back.
type behind struct {
	error
	horizon uint64
}

// Unwrap returns the error.
func (b behind) Unwrap() error { return b.error }

// keep remembers the answer to a call that find did not know, and owns it from now on.
func (c *calls) keep(call once.Call, named bool, first []byte) {
	c.of(named).Keep(call, first)
	c.others.Limit(remembered)
}

func (c *calls) clone() calls { return calls{*c.named.Clone(), *c.others.Clone()} }

func (c *calls) appendTo(b []byte) []byte { return c.others.AppendTo(c.named.AppendTo(b)) }

// readCalls reads what appendTo has written.
func readCalls(b []byte) (calls, error) {
	named, rest, err := once.Read(b)
	if err != nil {
		return calls{}, err
	}
	others, _, err := once.Read(rest)
	if err != nil {
		return calls{}, err
	}
	return calls{*named, *others}, nil
}
