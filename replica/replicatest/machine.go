// Package replicatest tests what others build on package replica.
package replicatest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"
	"testing/iotest"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
)

// Machine finds out whether a machine does what replicas need of it, and fails the test with
// what would go wrong. Open is what NewLog is given; it is called for several partitions,
// which must be empty. Commands are some that are applied in their order, at least two, and
// queries ask for what they make of the state.
//
// It looks at what a cluster does with machines: the same commands in other batches, copies
// that are made while commands go on, copies that fail, and partitions that leave and come
// back. It cannot see what depends on time, chance or the order of a map only now and then:
// run it more than once (-count).
func Machine(t testing.TB, open func(partition int) (replica.Machine, error), commands, queries [][]byte) {
	t.Helper()
	if len(commands) < 2 || len(queries) == 0 {
		t.Fatal("replicatest: use two commands or more, and some queries")
	}
	c := check{TB: t, open: open, queries: queries}
	one, many := c.machine(0), c.machine(1)
	one.apply() // a new primary begins so
	answers := one.apply(commands...)
	half := len(commands) / 2
	var singly [][]byte
	var copied func(io.Writer) error
	var then [][]byte
	for i, command := range commands {
		if i == half {
			copied, then = many.Snapshot(), many.ask()
		}
		singly = append(singly, many.apply(command)...)
	}
	c.same("the answers differ when commands come in other batches: replicas would disagree", singly, answers)
	c.same("the state differs when commands come in other batches: replicas would disagree", many.ask(), one.ask())
	var snapshot bytes.Buffer
	if err := copied(&snapshot); err != nil {
		t.Fatalf("replicatest: write a snapshot: %v", err)
	}

	other := c.machine(2)
	other.apply(commands...)
	before := other.ask()
	broken := errors.New("replicatest: this copy is not wanted")
	err := other.Restore(bytes.NewReader(snapshot.Bytes()), func(func() error) error { return broken })
	if !errors.Is(err, broken) {
		t.Errorf("Restore returns %v, and install has failed with %q: the copy would count", err, broken)
	}
	c.same("Restore changes the state before install calls swap: a copy that fails would destroy it",
		other.ask(), before)
	part := snapshot.Bytes()[:snapshot.Len()/2]
	short := io.MultiReader(bytes.NewReader(part), iotest.ErrReader(io.ErrUnexpectedEOF))
	if other.Restore(short, func(swap func() error) error { return swap() }) == nil {
		t.Error("Restore takes a snapshot that is cut short for the whole")
	}
	c.same("a snapshot that is cut short changes the state", other.ask(), before)
	other.restore(snapshot.Bytes())
	c.same("a copy differs from what the state was when Snapshot was called", other.ask(), then)
	fresh := c.machine(4)
	fresh.restore(snapshot.Bytes())
	fresh.seq = uint64(half) //#nosec G115 -- a length
	const lacks = "a copy goes on in another way than its source: the snapshot lacks a part of the state"
	c.same(lacks, append(fresh.apply(commands[half:]...), fresh.ask()...), append(answers[half:], one.ask()...))
	many.durable(other, snapshot.Bytes())
	one.splits()
}

// check is one call of Machine.
type check struct {
	testing.TB
	open    func(int) (replica.Machine, error)
	queries [][]byte
}

// machine is one partition under test.
type machine struct {
	replica.Machine
	c         check
	partition int
	seq       uint64
	notes     map[string][]byte
}

func (c check) machine(partition int) *machine {
	c.Helper()
	m, err := c.open(partition)
	if err != nil {
		c.Fatalf("replicatest: open partition %d: %v", partition, err)
	}
	return &machine{Machine: m, c: c, partition: partition, notes: make(map[string][]byte)}
}

func (c check) same(wrong string, got, want [][]byte) {
	c.Helper()
	if !slices.EqualFunc(got, want, bytes.Equal) {
		c.Errorf("%s: %.300q, and %.300q", wrong, got, want)
	}
}

// apply applies commands in one batch, and returns their answers. Each batch has a note that
// changes and one that is new, and removes that of the batch before.
func (m *machine) apply(commands ...[]byte) (answers [][]byte) {
	m.c.Helper()
	b := replica.NewBatch(func(yield func(string, []byte) bool) {
		old := slices.Collect(maps.Keys(m.notes))
		m.notes = map[string][]byte{"last": fmt.Append(nil, m.seq), fmt.Sprint("of ", m.seq): {1}}
		for name, note := range m.notes {
			if !yield(name, note) {
				return
			}
		}
		for _, name := range old {
			if m.notes[name] == nil && !yield(name, nil) {
				return
			}
		}
	})
	for _, command := range commands {
		m.seq++
		//#nosec G115 -- a count
		b.Commands = append(b.Commands, replica.Command{
			Seq: m.seq, Clock: time.Duration(m.seq) * time.Second, Body: slices.Clone(command),
		})
	}
	if err := m.try(b); err != nil {
		m.c.Fatalf("replicatest: Apply returns an error, which would end the node: %v", err)
	}
	for i := range b.Commands {
		answers = append(answers, slices.Clone(b.Commands[i].Answer))
	}
	before := m.ask()
	for i := range b.Commands {
		clear(b.Commands[i].Body)
	}
	m.c.same("the state has kept the Body of a command, which belongs to the log after Apply", m.ask(), before)
	return answers
}

// try makes an error of a panic of Apply, as a Log does.
func (m *machine) try(b *replica.Batch) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it panics with %d commands: %v", len(b.Commands), p)
		}
	}()
	return m.Apply(b)
}

// splits looks at a machine that can become two.
func (m *machine) splits() {
	m.c.Helper()
	s, ok := m.Machine.(replica.Splitter)
	if !ok {
		return
	}
	half, before := m.c.machine(3), m.ask()
	empty := half.ask()
	if err := s.Clone(half.Machine); err != nil {
		m.c.Fatalf("replicatest: Clone returns an error, which would end the node: %v", err)
	}
	m.c.same("Clone makes another state: what a partition has would be lost when it becomes two", half.ask(), before)
	if _, ok := m.Machine.(replica.Durable); ok &&
		!maps.EqualFunc(notesOf(half.Machine), notesOf(m.Machine), bytes.Equal) {
		m.c.Errorf("the notes of a clone are others: commands would be carried out twice")
	}
	if err := half.Machine.(replica.Splitter).Keep(func(string) bool { return false }); err != nil {
		m.c.Fatalf("replicatest: Keep returns an error, which would end the node: %v", err)
	}
	m.c.same("Keep leaves what belongs to other partitions", half.ask(), empty)
	m.c.same("a clone that changes changes the state", m.ask(), before)
}

func (m *machine) ask() (answers [][]byte) {
	m.c.Helper()
	for _, q := range m.c.queries {
		a, err := m.Read(q)
		answers = append(answers, fmt.Appendf(nil, "%s %v", a, err))
	}
	return answers
}

func (m *machine) restore(snapshot []byte) {
	m.c.Helper()
	swaps := 0
	err := m.Restore(bytes.NewReader(snapshot), func(swap func() error) error { swaps++; return swap() })
	if err != nil || swaps != 1 {
		m.c.Fatalf("replicatest: Restore has called install %d times, and returns %v", swaps, err)
	}
}

// durable looks at what a machine with a disk of its own owes beyond that. It has notes, and
// the copy has those of a snapshot of it.
func (m *machine) durable(copied *machine, snapshot []byte) {
	m.c.Helper()
	d, ok := m.Machine.(replica.Durable)
	if !ok {
		return
	}
	if err := d.Sync(); err != nil {
		m.c.Fatalf("replicatest: Sync: %v", err)
	}
	if got := notesOf(m.Machine); !maps.EqualFunc(got, m.notes, bytes.Equal) {
		m.c.Errorf("the notes are %.300q, want %.300q: after a restart commands would be carried out twice",
			got, m.notes)
	}
	if len(notesOf(copied.Machine)) == 0 {
		m.c.Error("a copy has no notes: its node would carry out commands twice")
	}
	if err := d.Drop(); err != nil {
		m.c.Fatalf("replicatest: Drop: %v", err)
	}
	empty := m.c.machine(m.partition)
	m.c.same("something is left after Drop: it would come back with the partition", empty.ask(), m.c.machine(3).ask())
	if left := notesOf(empty.Machine); len(left) > 0 {
		m.c.Errorf("the notes %.300q are left after Drop", left)
	}
	empty.restore(snapshot)
	m.c.same("a copy into a partition that was dropped differs", empty.ask(), copied.ask())
}

func notesOf(m replica.Machine) map[string][]byte {
	all := make(map[string][]byte)
	for name, note := range m.(replica.Durable).Notes() {
		all[name] = slices.Clone(note)
	}
	return all
}
