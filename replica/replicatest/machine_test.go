package replicatest_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/replicatest"
)

// shelf is a Durable machine that keeps the last value of each command's first letter, and
// the mistakes that it is to make.
type shelf struct {
	mistake string
	has     *content
	seen    int // commands; no snapshot has it
}

type content struct{ Values, Notes map[string][]byte }

func empty() *content { return &content{make(map[string][]byte), make(map[string][]byte)} }

func (s *shelf) Apply(b *replica.Batch) error {
	if s.mistake == "needs a command" {
		_ = b.Commands[0]
	}
	for i, c := range b.Commands {
		b.Commands[i].Answer = s.has.Values[string(c.Body[:1])]
		if s.mistake == "answers by batch" {
			b.Commands[i].Answer = fmt.Append(nil, i)
		}
		if s.seen++; s.mistake == "counts aside" {
			b.Commands[i].Answer = fmt.Append(nil, s.seen)
		}
		s.has.Values[string(c.Body[:1])] = c.Body
		if s.mistake != "keeps the body" {
			s.has.Values[string(c.Body[:1])] = bytes.Clone(c.Body)
		}
	}
	for name, note := range b.Notes() {
		if s.has.Notes[name] = note; note == nil && s.mistake != "keeps notes" {
			delete(s.has.Notes, name)
		}
	}
	return nil
}

func (s *shelf) Read(q []byte) ([]byte, error) { return s.has.Values[string(q)], nil }

func (s *shelf) Snapshot() func(io.Writer) error {
	now := &content{maps.Clone(s.has.Values), maps.Clone(s.has.Notes)}
	if s.mistake == "late snapshots" {
		now = s.has
	}
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(now) }
}

func (s *shelf) Restore(from io.Reader, install func(func() error) error) error {
	fresh := empty()
	if s.mistake == "restores in place" {
		clear(s.has.Values)
	}
	if err := json.NewDecoder(from).Decode(fresh); err != nil && s.mistake != "takes a part" {
		return err
	}
	if s.mistake == "forgets notes" {
		clear(fresh.Notes)
	}
	err := install(func() error { *s.has = *fresh; return nil })
	if s.mistake == "hides errors" {
		return nil
	}
	return err
}

func (s *shelf) Notes() iter.Seq2[string, []byte] { return maps.All(s.has.Notes) }
func (s *shelf) Sync() error                      { return nil }

func (s *shelf) Clone(into replica.Machine) error {
	half := into.(*shelf)
	switch *half.has = (content{maps.Clone(s.has.Values), maps.Clone(s.has.Notes)}); s.mistake {
	case "clones nothing":
		clear(half.has.Values)
	case "clones no notes":
		clear(half.has.Notes)
	case "shares with a clone":
		half.has.Values = s.has.Values
	}
	return nil
}

func (s *shelf) Keep(mine func(string) bool) error {
	maps.DeleteFunc(s.has.Values, func(key string, _ []byte) bool { return !mine(key) && s.mistake != "keeps all" })
	return nil
}

func (s *shelf) Drop() error {
	if s.mistake == "leaves things behind" {
		return nil
	}
	*s.has = *empty()
	return nil
}

// report is a test that only says how it ends.
type report struct {
	testing.TB
	said []string
}

func (r *report) Helper()                      {}
func (r *report) Errorf(f string, args ...any) { r.said = append(r.said, fmt.Sprintf(f, args...)) }
func (r *report) Error(args ...any)            { r.said = append(r.said, fmt.Sprint(args...)) }
func (r *report) Fatalf(f string, args ...any) { r.Errorf(f, args...); panic(errFatal) }

var errFatal = errors.New("the test has ended")

// TestMistakes: each is found, and a machine without one passes.
func TestMistakes(t *testing.T) {
	t.Parallel()
	for mistake, says := range map[string]string{
		"": "", "answers by batch": "other batches", "keeps the body": "belongs to the log", "keeps notes": "twice",
		"late snapshots":    "when Snapshot was called",
		"restores in place": "before install", "forgets notes": "no notes", "hides errors": "would count",
		"leaves things behind": "after Drop",
		"takes a part":         "cut short",
		"clones nothing":       "becomes two", "clones no notes": "notes of a clone",
		"shares with a clone": "a clone that changes", "keeps all": "other partitions",
		"needs a command": "panics with 0", "counts aside": "lacks a part",
	} {
		r, disk := &report{TB: t}, make(map[int]*content)
		func() {
			defer func() {
				if p := recover(); p != nil && p != errFatal {
					panic(p)
				}
			}()
			replicatest.Machine(r, func(partition int) (replica.Machine, error) {
				if disk[partition] == nil {
					disk[partition] = empty()
				}
				return &shelf{mistake: mistake, has: disk[partition]}, nil
			}, [][]byte{[]byte("a1"), []byte("b1"), []byte("a2"), []byte("c1"), []byte("b2")},
				[][]byte{[]byte("a"), []byte("b"), []byte("c"), []byte("d")})
		}()
		if all := strings.Join(r.said, "\n"); (says == "") != (all == "") || !strings.Contains(all, says) {
			t.Errorf("%q: it says %q, want %q", mistake, all, says)
		}
	}
}

// A test of a machine of your own.
func ExampleMachine() {
	disk := make(map[int]*content)
	open := func(partition int) (replica.Machine, error) {
		if disk[partition] == nil {
			disk[partition] = empty()
		}
		return &shelf{has: disk[partition]}, nil
	}
	_ = func(t *testing.T) {
		replicatest.Machine(t, open, [][]byte{[]byte("a1"), []byte("b1"), []byte("a2")},
			[][]byte{[]byte("a"), []byte("b")})
	}
}
