package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// Error is one that a method's function returns as a constant: errors.Is finds it on every
// node, and in programs outside the cluster.
//
//	const ErrEmpty = replica.Error("the queue is empty")
type Error string

func (e Error) Error() string { return string(e) }

// failure is what a method's function has returned elsewhere.
type failure struct {
	text string
	as   Error // "" if it was none
}

func (f failure) Error() string { return f.text }

// Is finds the constant that the function has returned, or wrapped.
func (f failure) Is(target error) bool { return f.as != "" && target == f.as }

// failed answers that a method's function has returned an error.
func failed(err error, clock uint64) []byte {
	as, _ := errors.AsType[Error](err)
	return append(fields.Append(say(tellFailed, clock), as), err.Error()...)
}

// Call calls a method for the value of a key, from any node and from programs outside the
// cluster. Errors: those of Table.Update; that of the function, by its text, which
// errors.Is compares with an Error alone.
// The same ID with other args is ErrReused. A call whose function fails has changed nothing, and is not
// remembered: its repeat runs again.
type Call[C, R any] func(ctx context.Context, key string, args C, o ...Option) (R, error)

// Method gives a function a name, by which it runs where the key's primary is: declare it
// after the table, on every node and before ck.Start. It is for keys that many change at
// once: an Update begins anew when another node was first, while calls of a method wait for
// each other, and go to the replicas together.
//
// What another node could not read of C and R, a Map for one, is ErrType, of ck.Start and of calls.
//
// A call with which two nodes have died is brought to no third, and its outcome is unknown.
//
// F is held to what Table.Update says of its own. A program that calls a method which the
// primary does not have yet, in the middle of an upgrade, or with a field that it does not know,
// waits for one that does. On a table
// of Dial only the name and the types count.
func Method[S, C, R any](t *Table[S], name string, f func(*S, *Tx, C) (R, error)) Call[C, R] {
	wrong := errors.Join(unsendable[C](), unsendable[R]())
	if wrong != nil {
		wrong = fmt.Errorf("replica: method %s of %s: %w", name, t.name, wrong)
	}
	if c, ok := t.asker.way.(*core); ok {
		c.mistake(wrong)
		c.methods.declare(rowOf(t.name, name),
			func(state string, from source, tx *Tx, args []byte) (_ change, _ []byte, err error) {
				defer caught(&err) // types may have code of their own
				l, err := t.prepare(state, from)
				if err != nil {
					return change{}, nil, err
				}
				return method(t, f, &l, tx, args)
			})
	}
	return func(ctx context.Context, key string, args C, o ...Option) (answer R, err error) {
		if wrong != nil {
			return answer, wrong
		}
		b, err := t.callMethod(ctx, key, name, args, o)
		if err == nil {
			err = reading.Unmarshal(b, &answer)
		}
		return answer, err
	}
}

// mistake has ck.Start fail with an error, unless that is nil or comes too late.
func (c *core) mistake(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil && !c.opened {
		c.wrong = append(c.wrong, err)
	}
}

// method runs a function on a value, and returns the change that it makes with its answer.
func method[S, C, R any](
	t *Table[S], f func(*S, *Tx, C) (R, error), l *loaded[S], tx *Tx, b []byte,
) (c change, answer []byte, err error) {
	var args C
	if unknown, err := unmarshal(b, &args); err != nil {
		return c, nil, fmt.Errorf("%w: arguments, read as %T: %w", ErrOtherType, args, err)
	} else if unknown && !without[C](b) {
		return c, nil, errOlder
	}
	var r R
	c, err = t.run(l, *tx, func(s *S, tx *Tx) (err error) {
		r, err = f(s, tx, args)
		return err
	})
	if err == nil {
		answer, err = marshal(r)
	}
	return c, answer, err
}

// callMethod has the primary run a method.
func (t *Table[S]) callMethod(ctx context.Context, key, name string, args any, o []Option) ([]byte, error) {
	sent, err := marshal(args)
	if err != nil {
		return nil, fmt.Errorf("replica: the arguments of %s: %w", name, err)
	}
	asked := func(o *options) { o.asked = append(o.asked, name, args) }
	call, err := nameOf(t.name, key, append(append([]Option{}, o...), asked))
	if err != nil {
		return nil, err
	}
	return t.asker.do(ctx, key, call, func(as once.Call) []byte {
		m := called{call: as, named: call.ID != "", name: name, args: sent, patience: waitAtMost}
		if end, ok := ctx.Deadline(); ok {
			m.patience = max(0, time.Until(end))
		}
		return m.appendTo(begin(askMethod, rowOf(t.name, key), len(sent)))
	})
}

// errOlder: the caller's program is newer than this one.
var errOlder = errors.New("the primary does not know all arguments yet")

// called is one call of a method.
type called struct {
	call  once.Call
	named bool
	name  string
	args  []byte
	reply func([]byte)
	// patience is how long its caller waits from when it came.
	patience time.Duration
	came     time.Time
}

func (m *called) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(appendCall(b, m.call), flag(m.named))
	b = binary.AppendUvarint(b, uint64(m.patience)) //#nosec G115 -- not negative
	return append(fields.Append(b, m.name), m.args...)
}

func flag(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}
