package replica

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"
)

type stamped struct {
	time.Time
	Note string
}

// signed has a form of its own, whatever it embeds.
type signed struct {
	time.Time
	Note string
}

func (s signed) MarshalBinary() ([]byte, error)  { return json.Marshal(s.Note) }
func (s *signed) UnmarshalBinary(b []byte) error { return json.Unmarshal(b, &s.Note) }

// TestFormsOfTheirOwn: a struct has the methods of what it embeds, and would be written as that alone.
func TestFormsOfTheirOwn(t *testing.T) {
	t.Parallel()
	for name, wrong := range map[string]error{
		"a field": wrongOf[struct{ At time.Time }](), "alone": wrongOf[struct{ time.Time }](),
		"a pointer": wrongOf[*url.URL](), "methods of its own": wrongOf[signed](),
	} {
		if wrong != nil {
			t.Errorf("%s: %v", name, wrong)
		}
	}
	if err := wrongOf[stamped](); err == nil ||
		!strings.Contains(err.Error(), "replica.stamped would lose all but the embedded field") {
		t.Errorf("a field beside an embedded time.Time: %v", err)
	}
}

// mute is written in a form that nobody reads.
type mute struct{ N byte }

func (m mute) MarshalBinary() ([]byte, error) { return []byte{m.N}, nil }

// TestFieldsThatWouldBeLost: fields of one name, and forms without a way back, are refused.
func TestFieldsThatWouldBeLost(t *testing.T) {
	t.Parallel()
	type User struct{ ID int }
	type Order struct{ ID int }
	type twice struct {
		User
		Order
	}
	type shadows struct {
		*User
		ID int
	}
	type tagged struct {
		A int `cbor:"B"`
		B int
	}
	type apart struct {
		User  `cbor:"user"`
		Order `cbor:"order"`
	}
	for name, err := range map[string]error{
		"embedded": wrongOf[twice](), "shadowed": wrongOf[shadows](), "tags": wrongOf[tagged](),
		"no way back": wrongOf[[]mute](), "a Map as an answer": unsendable[Map[string, int]](),
	} {
		is(t, name, err, ErrType)
	}
	is(t, "with names", wrongOf[apart](), nil)
}

// TestValueInItself is refused, unless the way back is not stored.
func TestValueInItself(t *testing.T) {
	t.Parallel()
	type tree struct {
		Up    *tree `cbor:"-"`
		Named map[string][]*tree
	}
	root := &tree{}
	root.Named = map[string][]*tree{"a": {{Up: root}}}
	is(t, "a way back that is left out", errorOf(marshal(root)), nil)
	root.Named["b"] = []*tree{root}
	is(t, "a circle", errorOf(marshal(root)), ErrType)
	type peer struct{ Knows map[*peer]bool }
	self := &peer{}
	self.Knows = map[*peer]bool{self: true}
	is(t, "one by a key", errorOf(marshal(self)), ErrType)
}
