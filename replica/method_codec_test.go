package replica

import (
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

func TestMethod_RefusesACallerWithAnotherCodec(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) *Table[int] {
		table := New[int](node, "numbers", Options{})
		Method(table, "add", func(value *int, _ *KeyState, n int) (int, error) {
			*value += n
			return *value, nil
		})
		return table
	}
	runLab(t, 1, true, declare, func(l *lab[*Table[int]]) {
		t := l.T
		table, err := Dial[int](l.NewClient(), "numbers", Options{})
		expectTxnError(t, "Dial", err, nil)
		_, err = Method[int, string, int](table, "add", nil)(t.Context(), "a", "5") // As CBOR, that is -22.
		expectTxnError(t, "a string argument", err, ErrTypeMismatch)
		_, err = Method[int, int, string](table, "add", nil)(t.Context(), "a", 5)
		expectTxnError(t, "a string result", err, ErrTypeMismatch)
		_, err = table.Get(t.Context(), "a")
		expectTxnError(t, "Get", err, ErrNotFound)
	})
}
