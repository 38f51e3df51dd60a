package codec

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
)

func contentHashOf[V any](v V) uint64 {
	typed := must(For[V](nil))
	return typed.ContentHash(must(typed.Encode(v)))
}

func TestContentHash(t *testing.T) {
	t.Parallel()
	type older struct{ Total int }
	type newer struct {
		Any   any
		At    time.Time
		Inner older
		Tags  map[string]bool
		Total int
	}
	large := make(map[string]any)
	for i := range 300 {
		large[fmt.Sprint(i)] = map[string]any{"a": 1.5, "b": "x"}
	}
	message := must(structpb.NewStruct(large))
	for _, test := range []struct {
		name    string
		a, b    uint64
		isEqual bool
	}{
		{"nested maps", contentHashOf(large), contentHashOf(large), true},
		{"protobuf maps", contentHashOf(message), contentHashOf(message), true},
		{"new empty fields", contentHashOf([]older{{70000}}), contentHashOf([]newer{{Total: 70000}}), true},
		{"nil and empty", contentHashOf(newer{}), contentHashOf(newer{Tags: map[string]bool{}}), true},
		{"numbers", contentHashOf(0), contentHashOf(1), false},
		{"bytes", contentHashOf([][]byte{{1}}), contentHashOf([][]byte{{2}}), false},
		{"keys", contentHashOf(map[int]bool{1: false}), contentHashOf(map[int]bool{2: false}), false},
		{"lengths", contentHashOf([]int{0}), contentHashOf([]int{0, 0}), false},
		{"order", contentHashOf([]int{1, 2}), contentHashOf([]int{2, 1}), false},
		{"fields", contentHashOf(newer{Total: 1}), contentHashOf(newer{Inner: older{1}}), false},
		{"after an interface", contentHashOf(newer{Any: large}), contentHashOf(newer{Any: large, Total: 1}), false},
	} {
		if (test.a == test.b) != test.isEqual {
			t.Errorf("%s: the hashes are %x and %x", test.name, test.a, test.b)
		}
	}
}

func TestContentHash_DoesNotAllocate(t *testing.T) {
	type receipt struct{ Totals map[string][]int }
	typed := must(For[receipt](nil))
	data := must(typed.Encode(receipt{Totals: map[string][]int{"alice": {1, 2}}}))
	if allocations := testing.AllocsPerRun(10, func() { typed.ContentHash(data) }); allocations != 0 {
		t.Errorf("got %v allocations", allocations)
	}
}
