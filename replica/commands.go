package replica

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// commands is the state of one partition of a Log: a Machine, and the answers that it gave.
type commands struct {
	machine Machine
	calls   calls
	clock   atomic.Uint64 // as of the last command; it is read while the machine applies
	at      replog.Place
	gone    []string // notes of answers that were forgotten since the last batch; of a Durable machine
	void    *command // that was given up since the last batch
}

// givenUp is remembered as the answer to a command that an operator has given up.
const givenUp = "\x00replica: given up\x00"

var errGivenUp = errors.New("replica: the command has ended processes, and an operator has given it up")

// Void is of host.Voider.
func (s *commands) Void(change []byte) {
	if c, err := readCommand(change); err == nil {
		s.calls.keep(c.call, c.named, []byte(givenUp))
		s.void = &c
	}
}

// command is one as it travels, and as it is in the log.
type command struct {
	call  once.Call
	named bool
	body  []byte
	// The primary's times: see change.
	clock, now uint64
}

func (c *command) appendTo(b []byte) []byte {
	named := uint64(0)
	if c.named {
		named = 1
	}
	return append(binary.AppendUvarint(appendCall(b, c.call), named), c.body...)
}

func readCommand(b []byte) (command, error) {
	r := fields.Reader{B: b}
	c := command{clock: r.Uvarint(), now: r.Uvarint()}
	c.call = readCall(&r)
	c.named = r.Uvarint() == 1
	if c.body = r.B; r.Bad {
		return command{}, errMalformed
	}
	return c, nil
}

// batch gathers the commands that the machine is given next.
type batch struct {
	Batch
	calls   []command
	answers []int // where those go
}

// Apply is of host.State. A repeated command gets the answer of the first one.
func (s *commands) Apply(es []replog.Entry) ([]any, error) {
	all, b := make([]any, len(es)), new(batch)
	for i, e := range es {
		if len(e.Change) == 0 {
			s.at = e.Place
			continue
		}
		c, err := readCommand(e.Change)
		if err != nil {
			return nil, fmt.Errorf("entry %d: %w", e.Index, err)
		}
		first, found, err := s.calls.find(c.call, c.named, c.now)
		if found && len(b.calls) > 0 { // the machine may not have answered it yet
			if err := s.run(b, all); err != nil {
				return nil, err
			}
			b = new(batch)
			first, found, err = s.calls.find(c.call, c.named, c.now)
		}
		s.clock.Store(max(s.clock.Load(), c.clock))
		s.at = e.Place
		if found && string(first) == givenUp {
			err = errGivenUp
		}
		if found || err != nil {
			all[i] = applied{state: string(first), err: err}
			continue
		}
		s.calls.keep(c.call, c.named, nil) // here, so that replicas whose batches differ forget the same
		b.add(c, i, Command{
			Seq:   e.Epoch<<epochBits | e.Index,
			Clock: time.Duration(s.clock.Load()) * time.Millisecond, //#nosec G115 -- milliseconds since the start
			Body:  bytes.Clone(c.body),
		})
	}
	return all, s.run(b, all)
}

func (b *batch) add(c command, answer int, as Command) {
	b.calls, b.answers, b.Commands = append(b.calls, c), append(b.answers, answer), append(b.Commands, as)
}

// run has the machine apply a batch, and takes its answers over. One without commands brings
// notes.
func (s *commands) run(b *batch, all []any) (err error) {
	b.notes = func(yield func(string, []byte) bool) { s.notes(b, yield) }
	defer caught(&err)
	if err := s.machine.Apply(&b.Batch); err != nil {
		return err
	}
	s.gone, s.void = s.gone[:0], nil
	for k, c := range b.calls {
		answer := bytes.Clone(b.Commands[k].Answer)
		s.calls.of(c.named).Answer(c.call.ID, answer)
		all[b.answers[k]] = applied{state: string(answer)}
	}
	return nil
}

// caught, deferred, makes an error of a machine's panic.
func caught(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%w: %v", ErrPanicked, p)
	}
}

// snapshotOf is a machine's Snapshot, whose panics are errors of the function that writes.
func snapshotOf(m Machine) func(io.Writer) error {
	write, failed := func() (_ func(io.Writer) error, err error) {
		defer caught(&err)
		return m.Snapshot(), nil
	}()
	return func(w io.Writer) (err error) {
		if failed != nil {
			return failed
		}
		defer caught(&err)
		return write(w)
	}
}

// commandsOf returns those of a state of a Log.
func commandsOf(s host.State) *commands {
	if d, ok := s.(*durable); ok {
		return d.commands
	}
	return s.(*commands)
}

// last returns the seq of the last command, or of the last primary if that came later.
func (s *commands) last() uint64 { return s.at.Epoch<<epochBits | s.at.Index }

// query asks the machine.
func (s *commands) query(q []byte) (answer []byte, err error) {
	defer caught(&err)
	if answer, err = s.machine.Read(q); len(answer) > maxMessage {
		return nil, fmt.Errorf("%w: the answer has %d bytes: ask for less at a time", ErrTooLarge, len(answer))
	}
	return bytes.Clone(answer), err // it is used while Apply goes on
}

// Snapshot is of host.State.
func (s *commands) Snapshot() func(io.Writer) error {
	var head []byte
	for _, f := range []uint64{s.clock.Load(), s.at.Epoch, s.at.Index} {
		head = binary.AppendUvarint(head, f)
	}
	head = fields.Append(head, s.calls.appendTo(nil))
	machine := snapshotOf(s.machine)
	return func(w io.Writer) error {
		_, err := w.Write(head)
		return errors.Join(err, machine(w))
	}
}

// Restore is of host.State.
func (s *commands) Restore(from io.Reader) (err error) {
	defer caught(&err)
	in := &stream{r: bufio.NewReaderSize(from, 64<<10)}
	s.clock.Store(in.uvarint())
	s.at = replog.Place{Epoch: in.uvarint(), Index: in.uvarint()}
	answers := in.bytes()
	if in.err != nil {
		return in.err
	}
	if s.calls, err = readCalls(answers); err != nil {
		return err
	}
	return s.machine.Restore(in.r, func(swap func() error) error { return swap() })
}

// Divide is of host.Divisible.
func (s *commands) Divide(into host.State) error {
	half := commandsOf(into)
	if err := s.machine.(Splitter).Clone(half.machine); err != nil {
		return err
	}
	if d, ok := into.(*durable); ok {
		return d.load()
	}
	half.calls, half.at = s.calls.clone(), s.at
	half.clock.Store(s.clock.Load())
	return nil
}

// Keep is of host.Divisible. A machine that is no Splitter has begun since partitions were split.
func (s *commands) Keep(mine func(key string) bool) error {
	if m, ok := s.machine.(Splitter); ok {
		return m.Keep(mine)
	}
	return nil
}

// The notes of a Durable machine have these names, and behind the last two an ID.
const (
	notePlace  = "at"
	noteNamed  = "n"
	noteOthers = "o"
)

func noteOf(named bool) string {
	if named {
		return noteNamed
	}
	return noteOthers
}

// notes yields what a Durable machine is to store with a batch.
func (s *commands) notes(b *batch, yield func(string, []byte) bool) {
	at := []uint64{s.at.Epoch, s.at.Index, s.clock.Load(), s.calls.named.Horizon(), s.calls.others.Horizon()}
	var place []byte
	for _, f := range at {
		place = binary.AppendUvarint(place, f)
	}
	if !yield(notePlace, place) {
		return
	}
	answered := func(c *command, answer []byte) bool {
		note := binary.AppendUvarint(binary.AppendUvarint(nil, c.call.Made), c.call.Sum)
		return yield(noteOf(c.named)+c.call.ID, append(note, answer...))
	}
	if s.void != nil && !answered(s.void, []byte(givenUp)) {
		return
	}
	for k := range b.calls {
		if !answered(&b.calls[k], b.Commands[k].Answer) {
			return
		}
	}
	for _, name := range s.gone { // some may be of this very batch
		back := s.calls.of(name[:1] == noteNamed).Has(name[1:])
		if !back && !yield(name, nil) {
			return
		}
	}
}

// durable is the state of one partition whose machine has a disk of its own.
type durable struct {
	*commands
	machine Durable
}

var _ host.Durable = (*durable)(nil)

// load takes over the notes that the machine has.
func (d *durable) load() error {
	fresh := commands{machine: d.machine}
	horizons := [2]uint64{}
	for name, note := range d.machine.Notes() {
		r := fields.Reader{B: note}
		if name == notePlace {
			fresh.at = replog.Place{Epoch: r.Uvarint(), Index: r.Uvarint()}
			fresh.clock.Store(r.Uvarint())
			horizons = [2]uint64{r.Uvarint(), r.Uvarint()}
		} else if named := name[:1] == noteNamed; named || name[:1] == noteOthers {
			call := once.Call{ID: name[1:], Made: r.Uvarint(), Sum: r.Uvarint()}
			fresh.calls.of(named).Keep(call, append([]byte(nil), r.B...))
		}
		if r.Bad {
			return fmt.Errorf("the machine has a note %q that was not written so", name)
		}
	}
	fresh.calls.named.Forget(horizons[0])
	fresh.calls.others.Forget(horizons[1])
	d.calls, d.at, d.gone = fresh.calls, fresh.at, nil
	d.clock.Store(fresh.clock.Load())
	for _, named := range []bool{true, false} {
		d.calls.of(named).Forgotten = func(id string) { d.gone = append(d.gone, noteOf(named)+id) }
	}
	return nil
}

// Place is of host.Durable.
func (d *durable) Place() replog.Place { return d.at }

// Sync is of host.Durable.
func (d *durable) Sync() error { return d.machine.Sync() }

// Drop is of host.Durable.
func (d *durable) Drop() error { return d.machine.Drop() }

// Snapshot is of host.State.
func (d *durable) Snapshot() func(io.Writer) error { return snapshotOf(d.machine) }

// Replace is of host.Durable.
func (d *durable) Replace(from io.Reader, install func(swap func() error) error) error {
	return d.machine.Restore(from, func(swap func() error) error {
		return install(func() error {
			if err := swap(); err != nil {
				return err
			}
			return d.load()
		})
	})
}
