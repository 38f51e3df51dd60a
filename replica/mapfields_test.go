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
