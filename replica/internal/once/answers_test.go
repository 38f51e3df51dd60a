package once

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/fuzz"
	"pgregory.net/rapid"
)

// log applies calls as a replica does. It has counted how often each took effect.
type log struct {
	Answers
	effects map[string]int
}

func (l *log) apply(c Call) ([]byte, error) {
	first, found, err := l.Find(c)
	if err != nil || found {
		return first, err
	}
	l.effects[c.ID]++
	first = fmt.Appendf(nil, "%d", len(l.effects))
	l.Keep(c, first)
	return first, nil
}

// TestOnce: whatever is repeated, forgotten and restored, no ID takes effect twice,
// and who gets an answer gets the first one.
func TestOnce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		l := &log{effects: map[string]int{}}
		answers := map[string][]byte{}
		horizon := uint64(0)
		for range rapid.IntRange(1, 60).Draw(t, "events") {
			switch n := rapid.IntRange(0, 12).Draw(t, "event"); n {
			case 12:
				if l.Limit(3); l.Len() > 3 {
					t.Fatalf("%d answers are left, at most 3 should be", l.Len())
				}
				horizon = l.horizon
			case 10:
				at := rapid.Uint64Range(0, 10).Draw(t, "horizon")
				horizon = max(horizon, at)
				l.Forget(at)
			case 11:
				b := l.AppendTo([]byte("before"))
				a, rest, err := Read(append(b[len("before"):], "after"...))
				if err != nil || string(rest) != "after" {
					t.Fatal(err, rest)
				}
				if again := a.AppendTo([]byte("before")); !bytes.Equal(again, b) {
					t.Fatalf("a copy has %q, the original %q", again, b)
				}
				l.Answers = *a.Clone()
			default:
				c := Call{ID: string(rune('a' + n)), Made: uint64(n), Sum: 1}
				answer, err := l.apply(c)
				switch first, known := answers[c.ID]; {
				case errors.Is(err, ErrTooLate):
					if c.Made >= horizon {
						t.Fatalf("%v is refused, and answers are forgotten up to %d", c, horizon)
					}
				case err != nil:
					t.Fatal(err)
				case known && !bytes.Equal(first, answer):
					t.Fatalf("%v was answered with %q first, and with %q now", c, first, answer)
				default:
					answers[c.ID] = answer
				}
			}
			for id, n := range l.effects {
				if n > 1 {
					t.Fatalf("%s took effect %d times", id, n)
				}
			}
		}
	})
}

// TestTurns: however late and often the calls of some lanes arrive, none takes effect twice, the
// newest of a lane is refused for its age alone, and a lane costs one answer.
func TestTurns(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var a Answers
		var sent []Call
		turns, done := map[string]uint64{}, map[Call]bool{}
		for now := range uint64(80) {
			if now == 0 || rapid.Bool().Draw(t, "another call") {
				lane := rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(t, "lane")
				turns[lane]++
				sent = append(sent, Call{ID: lane, Made: now / 8, Sum: turns[lane]})
			}
			c := sent[len(sent)-1-rapid.IntRange(0, len(sent)-1).Draw(t, "age")]
			switch first, found, err := a.FindTurn(c); {
			case err != nil:
				if c.Sum == turns[c.ID] && c.Made >= a.Horizon() {
					t.Fatalf("%v is waited for, and refused: %v", c, err)
				}
			case found != done[c] || found && string(first) != fmt.Sprint(c):
				t.Fatalf("%v, carried out: %v, is answered %q", c, done[c], first)
			case !found:
				a.Keep(c, fmt.Append(nil, c))
				done[c] = true
			}
			if a.Len() > len(turns) {
				t.Fatalf("%d answers for %d lanes", a.Len(), len(turns))
			}
			a.Limit(3)
			if _, _, err := Read(a.AppendTo(nil)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestReusedID(t *testing.T) {
	t.Parallel()
	var a Answers
	a.Keep(Call{ID: "a", Made: 1, Sum: 1}, []byte("first"))
	if _, _, err := a.Find(Call{ID: "a", Made: 1, Sum: 2}); !errors.Is(err, ErrReused) {
		t.Errorf("another change with the same ID: %v, want ErrReused", err)
	}
}

// FuzzRead: whatever arrives, Read returns an error or answers that are written as
// they were read.
func FuzzRead(f *testing.F) {
	var a Answers
	f.Add(a.AppendTo(nil))
	a.Keep(Call{ID: "a", Made: 1, Sum: 1}, []byte("first"))
	a.Keep(Call{ID: "b", Made: 300, Sum: 1 << 60}, nil)
	f.Add(a.AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var a *Answers
		var err error
		fuzz.Memory(t, len(b), 100, func() { a, _, err = Read(b) })
		if err != nil {
			return
		}
		c, _, err := Read(a.AppendTo(nil))
		if err != nil || c.Len() != a.Len() || !bytes.Equal(c.AppendTo(nil), a.AppendTo(nil)) {
			t.Errorf("%d answers were read, and %d after they were written: %v", a.Len(), c.Len(), err)
		}
	})
}
