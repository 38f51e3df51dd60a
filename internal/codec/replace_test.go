package codec

import (
	"errors"
	"reflect"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"
)

// wrappedJSON is a custom codec that writes JSON.
type wrappedJSON struct{ Codec }

func (wrappedJSON) Name() string { return "wrapped" }

func TestReplace_KeepsTheFieldsThatAreNotRetired(t *testing.T) {
	t.Parallel()
	type oldItem struct{ Price int }
	type oldCart struct {
		Total int
		Items []oldItem
		Next  *oldCart
	}
	type item struct{ Price, Discount int }
	type cart struct {
		Total, Legacy int
		Frozen        bool
		Items         []item
		Next          *cart
	}
	exact := Members{IsExact: true}
	retired := Members{IsExact: true, Retired: []string{"value.Items[].Discount", "value.Legacy"}}
	for name, tc := range map[string]struct {
		stored       cart
		value        oldCart
		members      Members
		want         cart
		err          error
		skipsWrapped bool
	}{
		"kept": {
			stored: cart{Frozen: true, Legacy: 1}, value: oldCart{Total: 2}, members: exact,
			want: cart{Total: 2, Frozen: true, Legacy: 1},
		},
		"retired, also in a recursive type": {
			stored:  cart{Frozen: true, Legacy: 1, Items: []item{{1, 5}}, Next: &cart{Frozen: true, Legacy: 1}},
			value:   oldCart{Items: []oldItem{{2}}, Next: &oldCart{}},
			members: retired, want: cart{Frozen: true, Items: []item{{2, 0}}, Next: &cart{Frozen: true}},
		},
		"moved element": {
			stored: cart{Items: []item{{1, 5}}}, value: oldCart{Items: []oldItem{{2}, {1}}}, members: exact,
			want: cart{Items: []item{{2, 0}, {1, 5}}},
		},
		"changed element": {
			stored: cart{Items: []item{{1, 5}}}, value: oldCart{Items: []oldItem{{2}}}, members: exact,
			err: ErrTypeMismatch,
		},
		"changed element with an unset field": {
			stored: cart{Items: []item{{1, 0}}}, value: oldCart{Items: []oldItem{{2}}}, members: exact,
			want: cart{Items: []item{{2, 0}}}, skipsWrapped: true,
		},
		"changed element, and the members are unknown": {
			stored: cart{Frozen: true, Items: []item{{1, 5}}}, value: oldCart{Items: []oldItem{{2}}},
			want: cart{Frozen: true, Items: []item{{2, 0}}}, skipsWrapped: true,
		},
	} {
		for _, c := range []Codec{CBOR, JSON, wrappedJSON{JSON}} {
			if tc.skipsWrapped && c.Name() == "wrapped" {
				continue
			}
			newer, older := must(For[cart](c)), must(For[oldCart](c))
			merged, err := older.Replace(must(newer.Encode(tc.stored)), must(older.Encode(tc.value)), tc.members)
			if !errors.Is(err, tc.err) {
				t.Errorf("%s, %s: got %v, want %v", name, c.Name(), err, tc.err)
			} else if err == nil && !reflect.DeepEqual(must(newer.Decode(merged)), tc.want) {
				t.Errorf("%s, %s: got %+v, want %+v", name, c.Name(), must(newer.Decode(merged)), tc.want)
			}
		}
	}
}

func TestReplace_KeepsTheFieldsOfAMessage(t *testing.T) {
	t.Parallel()
	newer, older := must(For[*durationpb.Duration](nil)), must(For[*emptypb.Empty](nil))
	stored := must(newer.Encode(&durationpb.Duration{Seconds: 1, Nanos: 2}))
	outdated := must(newer.Encode(&durationpb.Duration{Seconds: 7}))
	for _, value := range [][]byte{{}, outdated} {
		merged := must(older.Replace(stored, value, Members{IsExact: true, Retired: []string{"value.2"}}))
		if got := must(newer.Decode(merged)); got.GetSeconds() != 1 || got.GetNanos() != 0 {
			t.Errorf("with %x: got %v, want one second", value, got)
		}
	}
}
