package replica

import (
	"bytes"
	"encoding/gob"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

// unorderedCodec writes the entries of a map in random order.
type unorderedCodec struct{}

func (unorderedCodec) Name() string { return "gob" }

func (unorderedCodec) Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(v)
	return b.Bytes(), err
}

func (unorderedCodec) Unmarshal(data []byte, v any) error {
	return gob.NewDecoder(bytes.NewReader(data)).Decode(v)
}

// unorderedSet encodes its members in random order.
type unorderedSet map[string]bool

func (s unorderedSet) MarshalBinary() ([]byte, error) {
	return []byte(strings.Join(slices.Collect(maps.Keys(s)), ",")), nil
}

func (s *unorderedSet) UnmarshalBinary(data []byte) error {
	*s = make(unorderedSet)
	for member := range strings.SplitSeq(string(data), ",") {
		(*s)[member] = true
	}
	return nil
}

func TestIdempotencyKey_ComparesValuesAndNotEncodings(t *testing.T) {
	var count Call[unorderedSet, int]
	declare := func(node *clusterkit.ClusterKit) *Table[map[string]int] {
		add := func(total *int, _ *KeyState, items unorderedSet) (int, error) {
			*total += len(items)
			return *total, nil
		}
		count = Method(New[int](node, "totals", Options{}), "count", add)
		return New[map[string]int](node, "orders", Options{Codec: unorderedCodec{}})
	}
	runLab(t, 1, true, declare, func(l *lab[*Table[map[string]int]]) {
		ctx, orders, once := l.T.Context(), l.Running()[1].App, WithIdempotencyKey("once")
		for range 20 {
			must(l.T, orders.Set(ctx, "a", map[string]int{"tea": 1, "milk": 2, "rice": 3}, IfAbsent(), once))
			total, err := count(ctx, "a", unorderedSet{"tea": true, "milk": true, "rice": true}, once)
			if total != 3 || err != nil {
				l.T.Fatalf("the method returned %d, %v; want 3", total, err)
			}
		}
		swapped := map[string]int{"tea": 2, "milk": 1, "rice": 3}
		wantError(l.T, orders.Set(ctx, "a", swapped, IfAbsent(), once), ErrKeyReused)
		wantError(l.T, errorOfCall(count(ctx, "a", unorderedSet{"tea": true}, once)), ErrKeyReused)
	})
}
