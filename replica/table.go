package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// Options of a Table. The same on all nodes.
type Options struct {
	// Expire removes a key that nobody has changed for so long. 0: never.
	Expire time.Duration
	// MinCopies has changes refused, by ErrTooFew, while fewer copies of a key's partition are
	// in-sync, the primary's included. One that is under way when a copy is lost waits for
	// another one. To expire is a change: so a key whose time has come cannot be read meanwhile.
	// The highest of a node's tables holds for all, since they share their logs. Default: 1.
	MinCopies int
}

// Table is a map from keys to values of type S that survives its nodes. An absent key
// has the zero S, and setting that removes it. Its methods may be called concurrently,
// on any node; each change is on every in-sync replica before it is answered, and on
// its disk, unless the node is Volatile.
type Table[S any] struct {
	asker *asker
	name  string
	after uint64 // Options.Expire in milliseconds
	zero  []byte
	maps  []place
	keys  keys
}

// New declares a table, on every node and before ck.Start. What another node could not
// read of S, and whatever else is wrong with the table, is an error of ck.Start.
//
// Tables may come by a rolling restart. Calls of a program's first ones end with ErrNoTable until the
// last node has them, and from then on a program without tables is refused.
func New[S any](ck *clusterkit.ClusterKit, name string, o Options) *Table[S] {
	t, wrong := declare[S](name, o)
	t.asker = join(ck, name, o, wrong)
	return t
}

// declare returns a table that asks nobody yet, and what is wrong with its type.
func declare[S any](name string, o Options) (*Table[S], error) {
	t := &Table[S]{name: name, after: millis(max(0, o.Expire)), maps: mapsOf(reflect.TypeFor[S]())}
	wrong := unfit[S]()
	if wrong == nil { // or writing it may panic
		t.zero, wrong = writing.Marshal(new(S))
	}
	return t, errors.Join(wrong, errWriting, errReading, errStrict)
}

// Tx tells the function of an Update where it is.
type Tx struct {
	Key string
	// Seq is higher than in any earlier change of the key that was carried out: an ID, or
	// a fencing token.
	Seq uint64
	// Clock is the time of the key's partition, for all that times out. It runs only while the
	// partition is served, never jumps ahead, and is not earlier than in any change before. A
	// failover may take back what has passed since the last one: see docs/replica.md.
	Clock time.Duration

	after uint64
	was   read
	// whole means that the fields of other programs go with the change.
	whole bool
}

// Expire removes the key when d of the Clock has passed since the change, unless a later
// one says otherwise; at once if d is negative. 0: never. Without it Options.Expire holds.
func (tx *Tx) Expire(d time.Duration) { tx.after = millis(d) }

// Get returns the value of a key: no older than any change that was answered before.
// It is a copy. Errors: ErrUnavailable with that of ctx; ErrLarge.
func (t *Table[S]) Get(ctx context.Context, key string) (S, error) {
	s, _, err := t.whole(ctx, key)
	return s, err
}

// View has f look at the value of a key, and changes nothing: for values with a Map, of which it
// reads what f touches. F runs here, and again when the key has changed meanwhile. Errors: that
// of f; ErrUnavailable with that of ctx.
func (t *Table[S]) View(ctx context.Context, key string, f func(*S) error) error {
	for {
		l, err := t.load(ctx, key, once.Call{})
		if err != nil {
			return err
		}
		_, err = t.run(&l, Tx{Key: key}, func(s *S, _ *Tx) error { return f(s) })
		if !errors.Is(err, errConflict) {
			return err
		}
	}
}

// Set replaces the value of a key, whatever it was. Errors: those of Update.
func (t *Table[S]) Set(ctx context.Context, key string, s S, o ...Option) error {
	c, err := t.run(&loaded[S]{s: s}, Tx{Key: key}, func(*S, *Tx) error { return nil })
	if err == nil && len(o) > 0 {
		value := func(o *options) { o.asked = append(o.asked, "set", s, appendElements(nil, c.parts)) }
		c.call, err = nameOf(t.name, key, append(slices.Clip(o), value))
	}
	if err != nil {
		return err
	}
	c.was, c.anew, c.named = whatever, true, c.call.ID != ""
	return t.asker.put(ctx, key, &c)
}

// Update has f change the value of a key, and returns the new one. If f returns an
// error or panics, nothing has changed. F runs here, and again when another node has
// changed the key meanwhile, or begun to lead it: it must change nothing but the value,
// and not call the table for the same key.
//
// Errors: that of f; ErrUnavailable and ErrUnknown with that of ctx, or with what
// keeps the partition from taking changes; ErrTooLarge, ErrPanicked, ErrTooLate, ErrReused.
func (t *Table[S]) Update(ctx context.Context, key string, f func(*S, *Tx) error, o ...Option) (S, error) {
	var none S
	unlock, err := t.keys.lock(ctx, key)
	if err != nil {
		return none, fmt.Errorf("%w: another call of this node changes the key: %w", ErrUnavailable, err)
	}
	defer unlock()
	call, err := nameOf(t.name, key, o)
	if err != nil {
		return none, err
	}
	named := call.ID != ""
	for {
		l, err := t.load(ctx, key, call)
		if err != nil || l.was.repeated {
			return l.s, err
		}
		//#nosec G115 -- milliseconds since the start
		tx := Tx{Key: key, Seq: l.was.last + 1, Clock: time.Duration(l.was.clock) * time.Millisecond, was: l.was}
		c, err := t.run(&l, tx, f)
		if errors.Is(err, errConflict) {
			continue // f has read of a Map that changed
		}
		if err != nil {
			return none, err
		}
		c.follow(l.was)
		c.call, c.named = call, named
		state, err := t.asker.change(ctx, key, &c)
		if errors.Is(err, errConflict) {
			continue
		}
		if err != nil {
			return none, err
		}
		if !named {
			return t.decode(c.state)
		}
		return t.decode(string(state))
	}
}

// read is what a key was, or that the call was answered before.
type read struct {
	seq, last, clock uint64
	epoch            uint64 // of the primary that has told the clock
	repeated, absent bool
}

// loaded is a value on which a function is to run.
type loaded[S any] struct {
	s S
	// before is the value as it is stored, if that has fields that an S has not.
	before []byte
	maps   []*elements // what its Maps were
	was    read
}

// load returns a value whose Maps read what is touched.
func (t *Table[S]) load(ctx context.Context, key string, call once.Call) (l loaded[S], err error) {
	v, was, err := t.ask(ctx, key, call, alongSome)
	if err != nil {
		return l, err
	}
	if v.large {
		v.from = t.elements(ctx, key, was.seq)
	}
	if was.repeated {
		l.s, err = t.decode(v.state)
	} else {
		l, err = t.prepare(v.state, v.from)
	}
	l.was = was
	return l, err
}

// prepare returns a value on which a function is to run.
func (t *Table[S]) prepare(state string, from source) (l loaded[S], err error) {
	if state != "" {
		unknown, err := unmarshal([]byte(state), &l.s)
		if err != nil {
			return l, t.foreign(err)
		}
		if unknown {
			l.before = []byte(state)
		}
	}
	l.maps = bind(&l.s, t.maps, from)
	return l, nil
}

// foreign is the error of a value that was written as another type.
func (t *Table[S]) foreign(err error) error {
	var s S
	return fmt.Errorf("%w: table %s, read as %T: %w", ErrOtherType, t.name, s, err)
}

// whole returns a value with all that its Maps have.
func (t *Table[S]) whole(ctx context.Context, key string) (s S, was read, err error) {
	v, was, err := t.ask(ctx, key, once.Call{}, alongAll)
	if err == nil {
		s, err = t.open(v)
	}
	return s, was, err
}

func (t *Table[S]) ask(ctx context.Context, key string, call once.Call, along int) (v value, was read, err error) {
	request := appendCall(fields.Append([]byte{askRow}, rowOf(t.name, key)), call)
	b, err := t.asker.ask(ctx, key, binary.AppendUvarint(request, uint64(along))) //#nosec G115 -- not negative
	if errors.Is(err, errTooOld) {
		err = ErrTooLate // it may have been carried out by an earlier call
	}
	if err != nil {
		return v, was, err
	}
	r := fields.Reader{B: b}
	how := r.Uvarint()
	was = read{repeated: how&1 != 0, epoch: how >> 1, clock: r.Uvarint(), seq: r.Uvarint(), last: r.Uvarint()}
	if v = readValue(&r); r.Bad {
		return v, was, errMalformed
	}
	was.absent = v.state == ""
	return v, was, nil
}

// read reads a whole value.
func (t *Table[S]) read(r *fields.Reader) (s S, err error) {
	v := readValue(r)
	if r.Bad {
		return s, errMalformed
	}
	return t.open(v)
}

func (t *Table[S]) open(v value) (S, error) {
	s, err := t.decode(v.state)
	if err == nil && v.large && len(t.maps) > 0 {
		return s, ErrLarge
	}
	bind(&s, t.maps, v.from)
	return s, err
}

func (t *Table[S]) decode(state string) (s S, err error) {
	if state == "" {
		return s, nil
	}
	if err := reading.Unmarshal([]byte(state), &s); err != nil {
		return s, t.foreign(err)
	}
	return s, nil
}

// run calls f, and returns the change that it makes.
func (t *Table[S]) run(l *loaded[S], tx Tx, f func(*S, *Tx) error) (c change, err error) {
	defer func() {
		if p := recover(); p != nil {
			if b, ok := p.(broke); ok {
				err = b.error
				return
			}
			err = fmt.Errorf("%w: %v (with %q in %s)", ErrPanicked, p, tx.Key, t.name)
		}
	}()
	tx.after = t.after
	if err := f(&l.s, &tx); err != nil {
		return change{}, err
	}
	b, err := marshal(&l.s)
	if err != nil {
		return change{}, fmt.Errorf("replica: the value of %q in %s: %w", tx.Key, t.name, err)
	}
	if l.before != nil && !tx.whole && !(bytes.Equal(b, t.zero) && without[S](l.before)) {
		if b, err = keep[S](l.before, b); err != nil {
			return change{}, err
		}
	}
	if bytes.Equal(b, t.zero) {
		b, tx.after = nil, 0
	}
	c = change{key: rowOf(t.name, tx.Key), after: tx.after, state: string(b), anew: tx.was.absent}
	if c.state != "" {
		c.parts = changed(&l.s, t.maps, l.maps)
	}
	return c, nil
}

// keys has the calls of one node change a key one after the other, so that only nodes
// meet.
type keys struct {
	mu     sync.Mutex
	locked map[string]*turn
}

type turn struct {
	free chan struct{} // cap 1
	want int
}

func (k *keys) lock(ctx context.Context, key string) (unlock func(), err error) {
	k.mu.Lock()
	if k.locked == nil {
		k.locked = make(map[string]*turn)
	}
	t := k.locked[key]
	if t == nil {
		t = &turn{free: make(chan struct{}, 1)}
		k.locked[key] = t
	}
	t.want++
	k.mu.Unlock()
	done := func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if t.want--; t.want == 0 {
			delete(k.locked, key)
		}
	}
	select {
	case t.free <- struct{}{}:
		return func() { <-t.free; done() }, nil
	case <-ctx.Done():
		done()
		return nil, ctx.Err()
	}
}
