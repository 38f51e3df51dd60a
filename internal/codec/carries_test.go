package codec

import (
	"testing"

	"github.com/fxamacker/cbor/v2"
)

func TestJSONCarries_NoticesTheFieldsOfAnotherBuild(t *testing.T) {
	t.Parallel()
	type current struct {
		A int
		M map[string]int
	}
	typed, err := For[current](nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		stored map[string]int
		want   bool
	}{
		"an older build": {map[string]int{"A": 1}, true},
		"a newer build":  {map[string]int{"A": 1, "B": 2}, false},
	} {
		stored, err := cbor.Marshal(c.stored)
		if err != nil {
			t.Fatal(err)
		}
		if got := typed.JSONCarries(stored, &current{A: 1}); got != c.want {
			t.Errorf("a value of %s: got %t, want %t", name, got, c.want)
		}
	}
}
