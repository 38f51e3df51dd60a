package replica

import (
	"errors"
	"testing"
)

// TestEmbeddedPointerToMap: it has the methods of a Map, and nothing behind them.
func TestEmbeddedPointerToMap(t *testing.T) {
	type set struct{ *Map[string, int] }
	if _, err := declare[set]("t", Options{}); !errors.Is(err, ErrType) {
		t.Errorf("%v, want ErrType", err)
	}
}

// TestElementsGoByTheirFieldsName: a tag json that does not name the field does not name its elements.
func TestElementsGoByTheirFieldsName(t *testing.T) {
	type before struct {
		Stock Map[string, int] `cbor:",omitempty" json:"stock"`
	}
	type after struct {
		Stock Map[string, int] `cbor:",omitempty" json:"items"`
	}
	older, _ := declare[before]("t", Options{})
	newer, _ := declare[after]("t", Options{})
	c, _ := older.run(new(loaded[before]), Tx{}, func(s *before, _ *Tx) error { s.Stock.Set("a", 1); return nil })
	s, err := newer.open(value{state: c.state, from: sourceOf(amend(nil, c.parts))})
	if _, ok := s.Stock.Get("a"); !ok || err != nil {
		t.Errorf("the Map has %d elements, and not the one that was set: %v", s.Stock.Len(), err)
	}
}

// TestEmptyMapIsZero: a value whose last element is deleted is removed, whatever its tags say.
func TestEmptyMapIsZero(t *testing.T) {
	type cart struct {
		Items Map[string, int] `json:"items,omitzero"`
	}
	carts, _ := declare[cart]("t", Options{})
	c, err := carts.run(new(loaded[cart]), Tx{}, func(s *cart, _ *Tx) error {
		s.Items.Set("a", 1)
		s.Items.Delete("a")
		return nil
	})
	if c.state != "" || err != nil {
		t.Errorf("%x stays, %v", c.state, err)
	}
}
