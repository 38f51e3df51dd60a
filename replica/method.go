package replica

import (
	"cmp"
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Call calls a method on a key; see [Method]. It may be called concurrently. The options are those of
// [Table.Update], except that [WithTTL] is [ErrInvalid]. If a condition does not hold, the method does not run.
//
// The errors are those of Update, and [ErrUnknownMethod]. The error is [ErrAlreadyApplied] if the method has
// succeeded and R cannot hold its result. An error of the method keeps the first 64 KiB of its text. Of the
// errors that it wraps, errors.Is finds only the first [Error], or else [ErrType], [ErrTypeMismatch] or [ErrInvalid].
type Call[A, R any] func(ctx context.Context, key string, argument A, options ...WriteOption) (R, error)

// Method declares a function that changes a value on the key's primary, and returns the Call that runs it.
// Unlike Update, a call needs one round trip and does not transfer the value. The function has the same
// contract as that of Update, except that it runs on a goroutine of the primary. It should not block, because
// only a few methods of a table run at a time. A call that waits too long for them fails with [ErrOverloaded].
// Stop waits up to 2 s for the running methods.
//
// The calls of one key run one at a time. Those that wait together are replicated as one write, and each still has
// its own revision and its own event in WatchPrefix. Each call gets its own copy of the value, equal to what Get would
// return for it. A call that fails or panics therefore changes nothing, even if it has already changed a map in the
// value. A field that is not stored, such as one with the tag cbor:"-", carries nothing to the next call. The function
// must not keep any part of the value after it returns, or put a reused buffer in it, because the next call's copy
// may be made from it.
//
// Each successful call encodes the whole value, so its cost grows with the size. Suppose that 30 calls wait for a game
// room of structs, slices, maps, strings and numbers. The primary decodes it once, and encodes it 30 times. It also
// decodes each new value if it must verify that the value comes back equal. That applies to every codec but CBOR, and
// to a value with a time.Time, an interface, its own marshaler, an emptied omitempty slice or fields of a newer build.
//
// Declare the method before Start, with the same name and types on every node. If the declaration is
// invalid, Start and the Call return the error. On a table of Dial only the name and the types matter,
// and f may be nil. The argument and the result use the default codec. If the argument sets a field that the
// primary's build lacks, the method does not run, and the error is [ErrTypeMismatch].
//
// A call is not sent to a third node after two nodes have failed to respond to it, in case the method is
// what crashes them. Its error is then ErrUnknown.
func Method[V, A, R any](
	t *Table[V], name string, f func(value *V, state *KeyState, argument A) (R, error),
) Call[A, R] {
	m := &method[V, A, R]{table: t, name: name, f: f}
	m.err = m.declare()
	return m.call
}

type method[V, A, R any] struct {
	table     *Table[V]
	name      string
	f         func(*V, *KeyState, A) (R, error)
	arguments *codec.Typed[A]
	results   *codec.Typed[R]
	clarifier *codec.Clarifier
	// codecs is the value of protocol.Method.Codecs.
	codecs string
	// err is the error of the declaration.
	err error
}

func (m *method[V, A, R]) declare() error {
	t := m.table
	if err := t.raw.Err(); err != nil {
		return err
	}
	var argumentErr, resultErr error
	m.arguments, argumentErr = codec.For[A](nil)
	m.results, resultErr = codec.For[R](nil)
	err := cmp.Or(validateName("method", m.name), argumentErr, resultErr)
	if err == nil && m.f == nil && t.service != nil {
		err = fmt.Errorf("%w: the function is nil", ErrInvalid)
	}
	if err != nil {
		err = fmt.Errorf("replica: method %q of table %q: %w", m.name, t.Name(), err)
	} else {
		m.codecs = m.arguments.Name() + "," + m.results.Name()
		m.clarifier = m.arguments.Clarifier(protocol.MaxValueBytes)
	}
	switch {
	case t.service == nil:
		return err
	case err != nil:
		return t.service.Reject(err)
	}
	return t.service.DeclareMethod(t.Name(), m.name, m.run)
}

func (m *method[V, A, R]) run(key string, stored *combiner.State, call protocol.Method) ([]byte, error) {
	if call.Codecs != "" && call.Codecs != m.codecs {
		return nil, fmt.Errorf("%w: method %q uses the codecs %s, but the caller uses %.40s: declare the same types",
			ErrTypeMismatch, m.name, m.codecs, call.Codecs)
	}
	argument, err := m.arguments.DecodeAll(call.Argument) // Without one of its fields, it would be another call.
	if err != nil {
		return nil, fmt.Errorf("replica: read the argument of method %q: %w", m.name, err)
	}
	var encodedResult []byte
	_, err = modify(m.table.valuesOfRound(stored), key, stored, func(value *V, state *KeyState) error {
		result, err := m.f(value, state, argument)
		if err != nil {
			return err
		}
		encodedResult, err = m.results.Encode(result)
		return cmp.Or(err, tableerr.CheckSize("result", encodedResult))
	})
	if err != nil {
		return nil, err
	}
	return encodedResult, nil
}

// valuesOfRound returns the Values that all methods in the round of stored share.
func (t *Table[V]) valuesOfRound(stored *combiner.State) rawtable.Values[V] {
	values, ok := (*stored.Shared).(rawtable.Values[V])
	if !ok {
		values = t.values.WithEditor()
		*stored.Shared = values
	}
	return values
}

func (m *method[V, A, R]) call(ctx context.Context, key string, argument A, options ...WriteOption) (R, error) {
	var result, zero R
	if m.err != nil {
		return zero, m.err
	}
	encode := func() ([]byte, error) { return m.arguments.Encode(argument) }
	decode := func(encoded []byte) (err error) {
		result, err = m.results.Decode(encoded)
		return err
	}
	named := protocol.Method{Name: m.name, Codecs: m.codecs}
	collected := collectWriteOptions(options)
	collected.Codec, collected.Clarifier = m.arguments, m.clarifier
	if err := m.table.raw.Call(ctx, key, named, collected, encode, decode); err != nil {
		return zero, err
	}
	return result, nil
}
