package replica

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func written(t *testing.T, write func(io.Writer) error) []byte {
	var b bytes.Buffer
	check(t, write(&b))
	return b.Bytes()
}

// anyCall is often a repeat, of an ID that is reused, or too late.
func anyCall(r *rand.Rand, step uint64) once.Call {
	made := (step - r.Uint64N(min(step, 12))) * millis(remember) / 8
	return once.Call{ID: fmt.Sprint(r.IntN(12)), Made: made, Sum: step/16 + r.Uint64N(2)}
}

// agree gives a replica random entries one by one. Another one gets them in batches, and is replaced in between.
func agree[S host.State](
	t *testing.T, r *rand.Rand, one, other S, change func(step uint64) []byte, anew func(S) S, dump func(S) []byte,
) {
	for at := (replog.Place{Epoch: 1}); at.Index < 200; at.Epoch += r.Uint64N(8) / 7 {
		var batch []replog.Entry
		var want []any
		for range 1 + r.IntN(12) {
			at.Index++
			stamp := binary.AppendUvarint(binary.AppendUvarint(nil, at.Index+r.Uint64N(9)), anyCall(r, at.Index).Made)
			e := replog.Entry{Place: at, Change: append(stamp, change(at.Index)...)}
			answers, err := one.Apply([]replog.Entry{e})
			check(t, err)
			batch, want = append(batch, e), append(want, answers...)
		}
		got, err := other.Apply(batch)
		check(t, err)
		if other = anew(other); !reflect.DeepEqual(got, want) || !bytes.Equal(dump(one), dump(other)) {
			t.Fatalf("the replicas differ at %v, and have answered %v and %v", at, want, got)
		}
	}
}

// anyChange is one of any kind, which may be in conflict with the rows.
func anyChange(r *rand.Rand, of *rows, step uint64) change {
	c := change{
		key: rowOf("t", fmt.Sprint(r.IntN(6))), after: r.Uint64N(3), state: "ab"[r.IntN(3):], anew: r.IntN(6) == 0,
		call: anyCall(r, step), named: r.IntN(2) == 0,
	}
	for range r.IntN(30) {
		c.parts = append(c.parts, element{fmt.Sprint(r.IntN(200)), "xyz"[r.IntN(4):]})
	}
	c.follow(read{seq: of.get(c.key).seq, last: of.last - r.Uint64N(4), epoch: r.Uint64N(8) / 6})
	switch r.IntN(8) {
	case 0, 1:
		c.was, c.absent = []uint64{whatever, whatever, adds, nobody, raise}[r.IntN(5)], false
	case 2:
		return of.removal(c.key, of.clock)
	case 3, 4:
		for range 1 + r.IntN(3) {
			c.top, c.done = of.last+3, append(c.done, done{anyCall(r, step), r.IntN(2) == 0, fmt.Sprint(step)})
		}
	}
	return c
}

// TestRowsAgree: batches, snapshots and splits make no difference to what tables have and answer.
func TestRowsAgree(t *testing.T) {
	t.Parallel()
	empty := func() *rows { return newRows(func(string, uint64, row) {}) }
	dump := func(s *rows) []byte { return fmt.Append(written(t, s.Snapshot()), s.due.Keys(), s.gone.at) }
	for seed := range uint64(5) {
		r, one := rand.New(rand.NewPCG(seed, 0)), empty()
		agree(t, r, one, empty(), func(step uint64) []byte {
			c := anyChange(r, one, step)
			return c.appendTo(nil)
		}, func(old *rows) *rows {
			next, before := empty(), dump(old)
			if r.IntN(2) == 0 {
				check(t, next.Restore(bytes.NewReader(written(t, old.Snapshot()))))
				return next
			}
			check(t, old.Divide(next))
			gone := fmt.Sprint(r.IntN(20))
			check(t, next.Keep(func(key string) bool { return key != gone }))
			check(t, one.Keep(func(key string) bool { return key != gone }))
			if !bytes.Equal(dump(old), before) {
				t.Fatal("a half has changed the other one")
			}
			return next
		}, dump)
	}
}

// noting is a Durable machine that has nothing but notes, and answers with the Seq and the Clock.
type noting struct {
	Durable
	notes map[string][]byte
}

func (m noting) Notes() iter.Seq2[string, []byte] { return maps.All(m.notes) }

func (m noting) Apply(b *Batch) error {
	for i, c := range b.Commands {
		b.Commands[i].Answer = fmt.Append(nil, c.Seq, c.Clock)
	}
	for name, note := range b.Notes() {
		if m.notes[name] = slices.Clone(note); note == nil {
			delete(m.notes, name)
		}
	}
	return nil
}

// TestCommandsAgree: batches and restarts make no difference to what a Durable machine notes and answers.
func TestCommandsAgree(t *testing.T) {
	t.Parallel()
	open := func(m Durable) *durable {
		d := &durable{&commands{machine: m}, m}
		check(t, d.load())
		return d
	}
	empty := func() *durable { return open(noting{notes: make(map[string][]byte)}) }
	for seed := range uint64(5) {
		r := rand.New(rand.NewPCG(seed, 0))
		agree(t, r, empty(), empty(), func(step uint64) []byte {
			return (&command{call: anyCall(r, step), named: r.IntN(2) == 0}).appendTo(nil)
		}, func(old *durable) *durable { return open(old.machine) }, func(d *durable) []byte {
			return fmt.Append(d.calls.appendTo(nil), d.at, d.clock.Load(), d.machine.(noting).notes)
		})
	}
}
