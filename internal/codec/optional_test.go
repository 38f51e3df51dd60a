package codec

import (
	"errors"
	"reflect"
	"testing"
)

// maybeBool encodes as null until it is set.
type maybeBool struct{ Value *bool }

func (m maybeBool) MarshalCBOR() ([]byte, error)     { return CBOR.Marshal(m.Value) }
func (m maybeBool) MarshalJSON() ([]byte, error)     { return JSON.Marshal(m.Value) }
func (m *maybeBool) UnmarshalCBOR(data []byte) error { return CBOR.Unmarshal(data, &m.Value) }
func (m *maybeBool) UnmarshalJSON(data []byte) error { return JSON.Unmarshal(data, &m.Value) }

// Tax is exported, because an embedded pointer must be.
type Tax struct{ Exempt bool }

type (
	pricedItem      struct{ Price int }
	itemList[I any] struct{ Items []I }
)

// Each field is set, but is stored like an unset bool.
func TestOptionalField_IsNeverDroppedOrIgnored(t *testing.T) {
	t.Parallel()
	type withPointer struct {
		Price  int
		Exempt *bool
	}
	type withEmbedded struct {
		Price int
		*Tax
	}
	type withMarshaler struct {
		Price  int
		Exempt maybeBool
	}
	checkOptionalItem(t, withPointer{1, new(false)}, withPointer{Price: 1})
	checkOptionalItem(t, withEmbedded{1, &Tax{}}, withEmbedded{Price: 1})
	checkOptionalItem(t, withMarshaler{1, maybeBool{new(false)}}, withMarshaler{Price: 1})

	type oldTree struct {
		Price    int
		Children []oldTree
	}
	type tree struct {
		Price    int
		Children []tree
		Exempt   *bool
	}
	checkOptional(t, tree{Children: []tree{{Price: 1, Exempt: new(false)}}}, tree{Children: []tree{{Price: 1}}},
		oldTree{Children: []oldTree{{Price: 2}}})
}

func checkOptionalItem[I any](t *testing.T, set, unset I) {
	t.Helper()
	checkOptional(t, itemList[I]{[]I{set}}, itemList[I]{[]I{unset}}, itemList[pricedItem]{[]pricedItem{{2}}})
}

// checkOptional lets the type Old read each value as an argument, and replace it with changed.
func checkOptional[New, Old any](t *testing.T, set, unset New, changed Old) {
	t.Helper()
	for _, c := range []Codec{CBOR, JSON} {
		newer, older := must(For[New](c)), must(For[Old](c))
		missing := newer.Format().FieldsNotIn(older.Format(), nil)
		members := Members{IsExact: true, HasOptional: HasOptional(newer.Format(), missing)}
		for want, value := range map[error]New{ErrTypeMismatch: set, nil: unset} {
			encoded := must(newer.Encode(value))
			if _, err := older.Replace(encoded, must(older.Encode(changed)), members); !errors.Is(err, want) {
				t.Errorf("%s, %T: Replace returns %v, want %v", c.Name(), value, err, want)
			}
			sent := newer.Clarifier(1 << 20).Clarify(encoded)
			if _, err := older.DecodeAll(sent); !errors.Is(err, want) {
				t.Errorf("%s, %T: DecodeAll returns %v, want %v", c.Name(), value, err, want)
			}
			if got, err := newer.DecodeAll(sent); err != nil || !reflect.DeepEqual(got, value) {
				t.Errorf("%s: the same type reads %+v, %v; want %+v", c.Name(), got, err, value)
			}
		}
	}
}
