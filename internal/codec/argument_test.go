package codec

import (
	"errors"
	"reflect"
	"testing"
	"time"
)

// lazySet reads an empty list as a map that is not nil.
type lazySet struct{ members map[string]bool }

func (lazySet) MarshalCBOR() ([]byte, error) { return CBOR.Marshal([]string{}) }

func (s *lazySet) UnmarshalCBOR([]byte) error {
	s.members = make(map[string]bool)
	return nil
}

func TestClarifier_ChangesNoValueOfItsOwnType(t *testing.T) {
	t.Parallel()
	type Options struct{ Window struct{ From, To int } }
	type call struct {
		*Options
		Seen  lazySet
		Limit *int `cbor:"200,keyasint"` // Its key is no valid UTF-8.
	}
	typed := must(For[call](nil))
	want := call{Options: &Options{}, Seen: lazySet{map[string]bool{}}, Limit: new(0)}
	got, err := typed.DecodeAll(typed.Clarifier(1 << 20).Clarify(must(typed.Encode(want))))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestClarifier_LetsAnOlderTypeRefuseExactlyTheSetFields(t *testing.T) {
	t.Parallel()
	type oldItem struct{ Price int }
	type oldCall struct {
		Items []oldItem
		ByID  map[int]oldItem
	}
	type options struct{ Retries *int }
	type item struct {
		Price   int
		Options options
	}
	type call struct {
		Items  []item
		ByID   map[int]item
		Limit  *int `cbor:"1,keyasint"`
		Any    any
		ID     [16]byte
		At     time.Time
		Cancel *struct{}
		Tags   []string
	}
	newer, older := must(For[call](nil)), must(For[oldCall](nil))
	clarify := newer.Clarifier(1 << 20).Clarify
	for _, tc := range []struct {
		call call
		want error
	}{
		{call{}, nil},
		{call{Items: make([]item, 30), ByID: map[int]item{7: {Price: 1}}}, nil},
		{call{Items: []item{{Options: options{new(0)}}}}, ErrTypeMismatch},
		{call{ByID: map[int]item{7: {Options: options{new(1)}}}}, ErrTypeMismatch},
		{call{Limit: new(0)}, ErrTypeMismatch},
		{call{Any: false}, ErrTypeMismatch},
		{call{ID: [16]byte{15: 1}}, ErrTypeMismatch},
		{call{Cancel: &struct{}{}}, ErrTypeMismatch},
		{call{Tags: []string{}}, ErrTypeMismatch},
	} {
		sent := clarify(must(newer.Encode(tc.call)))
		if _, err := older.DecodeAll(sent); !errors.Is(err, tc.want) {
			t.Errorf("%+v: got %v, want %v", tc.call, err, tc.want)
		}
		if got, err := newer.DecodeAll(sent); err != nil || !reflect.DeepEqual(got, tc.call) {
			t.Errorf("%+v: the same type reads %+v, %v", tc.call, got, err)
		}
	}
}

func TestClarifier_DropsOnlyTheMarksOfUnsetFieldsAtItsLimit(t *testing.T) {
	t.Parallel()
	type point struct{ Offset struct{ X, Y int } }
	type oldCall struct{ Points []point }
	type call struct {
		Points []point
		Limit  *int
	}
	newer, older := must(For[call](nil)), must(For[oldCall](nil))
	encoded := must(newer.Encode(call{Points: make([]point, 1000), Limit: new(0)}))
	limit := len(encoded) + 100
	sent := newer.Clarifier(limit).Clarify(encoded)
	if _, err := older.DecodeAll(sent); len(sent) > limit || !errors.Is(err, ErrTypeMismatch) {
		t.Errorf("got %d bytes and %v, want at most %d and ErrTypeMismatch", len(sent), err, limit)
	}
}
