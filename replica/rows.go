package replica

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/tidwall/btree"
)

const (
	// epochBits is how far up a seq has the epoch: so it grows even for a partition that
	// has lost everything.
	epochBits = 40
)

// row is what a partition has of a key.
type row struct {
	seq   uint64 // grows with every change of the partition; 0 for an absent key
	until uint64 // the clock at which it expires, in milliseconds; 0: never
	state string
	parts parts
}

const (
	// nobody is the seq of no row: a change of it notes the clock alone.
	nobody = math.MaxUint64
	// whatever has a change replace the row as it is.
	whatever = nobody - 1
	// raise has the seqs of all later changes be higher than the change's after, and their clock
	// no earlier than its call.
	raise = nobody - 2
	// adds has a change bring elements of Maps alone, whatever the row is.
	adds = nobody - 3
)

// rowOf returns the key of a table's row; a partition has those of all tables.
func rowOf(table, key string) string { return string(fields.Append(nil, table)) + key }

// split returns what rowOf was given.
func split(row []byte) (table, key string) {
	r := fields.Reader{B: row}
	table = string(r.Bytes())
	return table, string(r.B)
}

// due names a row that expires, so that those of the earliest time come first.
func due(until uint64, key string) string {
	return string(binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(key)), until)) + key
}

// rows is the state of one partition.
type rows struct {
	all   btree.Map[string, row]
	due   btree.Set[string]
	clock uint64 // as of the last change
	last  uint64 // the seq of the last change
	gone  removed
	half  map[uint64]halfRead                    // by the seqs of the rows: several backups may be under way
	shown uint64                                 // the last clock that this node has given to a function
	tell  func(key string, last uint64, now row) // who watches a row
	calls calls
}

func newRows(tell func(key string, last uint64, now row)) *rows {
	return &rows{tell: tell}
}

// change replaces the row of a key, if nobody else has since it was read.
type change struct {
	key   string
	was   uint64    // the row's seq when it was read, or whatever
	after uint64    // so much later, by the partition's clock, it expires; 0: never
	state string    // "" removes the row
	parts []element // that have changed, or all if it begins anew
	anew  bool
	call  once.Call
	named bool
	// absent means that there was no row, and that was is the partition's seq of that time.
	absent bool
	// epoch is that in which its function was told the clock, which a later one may have taken back; 0: any.
	epoch uint64
	// Of a change that methods have made, instead of call: the highest Seq that they were
	// given, and their answers.
	top  uint64
	done []done
	// The primary's times: the partition's clock, and its calendar, in milliseconds.
	clock, now uint64
}

// frees reports whether a change removes its row, or elements of it and adds none.
func (c *change) frees() bool {
	stays := func(e element) bool { return e.value != "" }
	return c.state == "" || len(c.parts) > 0 && !slices.ContainsFunc(c.parts, stays)
}

// stamp has the primary's times go before a change: this is what Apply gets.
func (c *inside) stamp(clock uint64, change []byte) []byte {
	b := binary.AppendUvarint(make([]byte, 0, len(change)+16), clock)
	return append(binary.AppendUvarint(b, c.calendar.now()), change...)
}

func (c *change) appendTo(b []byte) []byte {
	b = fields.Append(b, c.key)
	for _, f := range []uint64{c.was, c.after, flag(c.named) | flag(c.anew)<<1 | flag(c.absent)<<2 | c.epoch<<3} {
		b = binary.AppendUvarint(b, f)
	}
	b = fields.Append(appendCall(b, c.call), c.state)
	b = fields.Append(b, appendElements(nil, c.parts))
	if len(c.done) > 0 {
		b = binary.AppendUvarint(b, c.top)
	}
	for _, d := range c.done {
		b = fields.Append(binary.AppendUvarint(appendCall(b, d.call), flag(d.named)), d.answer)
	}
	return b
}

func appendCall(b []byte, c once.Call) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(fields.Append(b, c.ID), c.Made), c.Sum)
}

func readCall(r *fields.Reader) once.Call {
	return once.Call{ID: string(r.Bytes()), Made: r.Uvarint(), Sum: r.Uvarint()}
}

func readChange(b []byte) (change, error) {
	r := fields.Reader{B: b}
	c := change{clock: r.Uvarint(), now: r.Uvarint(), key: string(r.Bytes()), was: r.Uvarint(), after: r.Uvarint()}
	how := r.Uvarint()
	c.named, c.anew, c.absent, c.epoch = how&1 != 0, how&2 != 0, how&4 != 0, how>>3
	c.call, c.state = readCall(&r), string(r.Bytes())
	parts := fields.Reader{B: r.Bytes()}
	c.parts = readElements(&parts)
	if len(r.B) > 0 {
		c.top = r.Uvarint()
	}
	for len(r.B) > 0 {
		c.done = append(c.done, done{readCall(&r), r.Uvarint() == 1, string(r.Bytes())})
	}
	if r.Bad || parts.Bad {
		return change{}, errMalformed
	}
	return c, nil
}

// applied is the answer to a change. Conflict means that the key has changed
// meanwhile: nothing was done.
type applied struct {
	state    string
	conflict bool
	err      error
}

// Apply is of host.State.
func (r *rows) Apply(es []replog.Entry) ([]any, error) {
	answers := make([]any, len(es))
	for i, e := range es {
		if e.Index == 1 { // whatever somebody has seen of the partition before is lost
			r.raise(e.Epoch << epochBits)
		}
		if len(e.Change) > 0 {
			answers[i] = r.apply(e)
		}
	}
	return answers, nil
}

// apply is the same on every replica: it looks at the change and at the rows alone.
func (r *rows) apply(e replog.Entry) applied {
	c, err := readChange(e.Change)
	if err != nil {
		return applied{err: err}
	}
	r.clock = max(r.clock, c.clock)
	if c.was == raise {
		r.raise(c.after)
		r.advance(c.call.Made)
		return applied{}
	}
	var first []byte
	if len(c.done) == 0 {
		var found bool
		if first, found, err = r.calls.find(c.call, c.named, c.now); found || err != nil {
			return applied{state: string(first), err: err}
		}
	} else if r.repeats(&c) {
		return applied{conflict: true}
	}
	old, _ := r.all.Get(c.key)
	if r.overtaken(&c, old) || c.epoch != 0 && c.epoch != e.Epoch {
		return applied{conflict: true}
	}
	if c.was == adds {
		c.state = old.state
	}
	r.last = max(r.last+1, e.Epoch<<epochBits|e.Index, c.top)
	now := row{seq: r.last, state: c.state, parts: old.parts}
	if c.anew {
		now.parts = nil
	}
	now.parts = amend(now.parts, c.parts)
	if c.after > 0 {
		now.until = r.clock + c.after
	}
	r.put(c.key, old, now)
	if now.state == "" {
		r.gone.add(c.key, r.last)
	}
	r.tell(c.key, r.last, now)
	for _, d := range c.done {
		r.calls.keep(d.call, d.named, []byte(d.answer))
	}
	if len(c.done) > 0 {
		return applied{}
	}
	if c.named {
		first = []byte(c.state)
	} // others know what they have made of the value
	r.calls.keep(c.call, c.named, first)
	return applied{state: string(first)}
}

// raise has seqs go on above one, up to which any key may have changed.
func (r *rows) raise(seq uint64) { r.last, r.gone.before = max(r.last, seq), max(r.gone.before, seq) }

func (r *rows) put(key string, old, now row) {
	if old.until > 0 {
		r.due.Delete(due(old.until, key))
	}
	if now.state == "" {
		r.all.Delete(key)
		return
	}
	r.all.Set(key, now)
	if now.until > 0 {
		r.due.Insert(due(now.until, key))
	}
}

// get returns the row of a key; the zero one if there is none.
func (r *rows) get(key string) row {
	found, _ := r.all.Get(key)
	return found
}

// Snapshot takes as long for a million keys as for one.
func (r *rows) Snapshot() func(io.Writer) error {
	all, clock, last := r.all.Copy(), r.clock, r.last
	answers, gone := r.calls.appendTo(nil), r.gone.appendTo(nil)
	return func(to io.Writer) error {
		w := bufio.NewWriterSize(to, 64<<10)
		b := fields.Append(binary.AppendUvarint(binary.AppendUvarint(nil, clock), last), answers)
		_, err := w.Write(binary.AppendUvarint(b, uint64(all.Len()))) //#nosec G115 -- a length
		all.Scan(func(key string, v row) bool {
			b = fields.Append(binary.AppendUvarint(binary.AppendUvarint(fields.Append(b[:0], key), v.seq), v.until),
				v.state)
			err = writeParts(w, b, v.parts)
			return err == nil
		})
		_, _ = w.Write(gone) // Flush tells
		return errors.Join(err, w.Flush())
	}
}

// Divide is of host.Divisible. It takes as long for a million keys as for one.
func (r *rows) Divide(into host.State) error {
	half := into.(*rows)
	half.all, half.due, half.clock, half.last = *r.all.Copy(), *r.due.Copy(), r.clock, r.last
	half.gone = r.gone.clone()
	half.calls = r.calls.clone()
	return nil
}

// Keep is of host.Divisible.
func (r *rows) Keep(mine func(key string) bool) error {
	var all btree.Map[string, row]
	r.all.Scan(func(at string, v row) bool {
		if _, key := split([]byte(at)); mine(key) {
			all.Load(at, v)
		} else if v.until > 0 {
			r.due.Delete(due(v.until, at))
		}
		return true
	})
	r.all = all
	return nil
}

// Restore is called once, on an empty state.
func (r *rows) Restore(from io.Reader) error {
	in := &stream{r: bufio.NewReaderSize(from, 64<<10)}
	r.clock, r.last = in.uvarint(), in.uvarint()
	r.gone.before = r.last
	answers := in.bytes()
	if in.err != nil {
		return in.err
	}
	var err error
	if r.calls, err = readCalls(answers); err != nil {
		return err
	}
	for n := in.uvarint(); n > 0 && in.err == nil; n-- {
		key := string(in.bytes())
		r.put(key, row{}, row{seq: in.uvarint(), until: in.uvarint(), state: string(in.bytes()), parts: readParts(in)})
	}
	r.gone.read(in)
	return in.err
}

// stream reads fields until there is an error.
type stream struct {
	r   *bufio.Reader
	err error
}

func (s *stream) uvarint() (v uint64) {
	if s.err == nil {
		v, s.err = binary.ReadUvarint(s.r)
	}
	return v
}

func (s *stream) bytes() []byte {
	n := s.uvarint()
	if s.err != nil {
		return nil
	}
	var b bytes.Buffer
	_, s.err = io.CopyN(&b, s.r, int64(min(n, 1<<40))) //#nosec G115 -- bounded
	return b.Bytes()
}
