package replica

import (
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

func TestMethod_RefusesASetFieldThatItDoesNotKnow(t *testing.T) {
	type oldItem struct{ Cents int }
	type oldCharge struct{ Items []oldItem }
	type newItem struct{ Cents, Discount int }
	type newCharge struct {
		Items  []newItem
		DryRun bool
		Limit  *int
		Coupon struct{ ID [4]byte }
	}
	declare := func(node *clusterkit.ClusterKit) *Table[int] {
		table := New[int](node, "charges", Options{})
		Method(table, "charge", func(count *int, _ *KeyState, _ oldCharge) (int, error) {
			*count++
			return *count, nil
		})
		return table
	}
	runLab(t, 1, true, declare, func(l *lab[*Table[int]]) {
		t := l.T
		table, err := Dial[int](l.NewClient(), "charges", Options{})
		must(t, err)
		charge := Method[int, newCharge, int](table, "charge", nil)
		for name, tc := range map[string]struct {
			argument newCharge
			want     error
		}{
			"unset":           {newCharge{Items: []newItem{{Cents: 1}}}, nil},
			"set":             {newCharge{DryRun: true}, ErrTypeMismatch},
			"pointer to zero": {newCharge{Limit: new(0)}, ErrTypeMismatch},
			"nested":          {newCharge{Items: []newItem{{Discount: 1}}}, ErrTypeMismatch},
		} {
			_, err := charge(t.Context(), name, tc.argument)
			expectTxnError(t, name, err, tc.want)
			if _, err := table.Get(t.Context(), name); (err == nil) != (tc.want == nil) {
				t.Errorf("%s: got %v from Get, want a value only after a successful call", name, err)
			}
		}
	})
}
