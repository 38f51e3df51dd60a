package worklist

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestSet_AgreesWithAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var set Set
		model := make(map[int]bool)
		for _, index := range rapid.SliceOf(rapid.IntRange(0, 200)).Draw(t, "indexes") {
			if set.Has(index) != model[index] {
				t.Fatalf("Has(%d) = %v", index, set.Has(index))
			}
			if model[index] {
				set.Remove(index)
				delete(model, index)
			} else {
				set.Add(index)
				model[index] = true
			}
		}
		if got, want := slices.Collect(set.All), slices.Sorted(maps.Keys(model)); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}
