package check

import "testing"

func TestHoldings_AllowOneHolderWithRisingTokens(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		holdings []Holding
		isValid  bool
	}{
		{"never held", nil, true},
		{"handover", []Holding{{"a", 1}, {"a", 1}, {"b", 2}, {"b", 3}}, true},
		{"overlap", []Holding{{"a", 1}, {"b", 2}, {"a", 1}}, false},
		{"shared token", []Holding{{"a", 1}, {"b", 1}}, false},
		{"falling token", []Holding{{"a", 2}, {"a", 1}}, false},
	} {
		h := Holdings(t.TempDir())
		for _, holding := range test.holdings {
			if err := h.Record("lock", holding); err != nil {
				t.Fatal(err)
			}
		}
		count, err := h.Verify("lock")
		if (err == nil) != test.isValid || (test.isValid && count != len(test.holdings)) {
			t.Errorf("%s: got %d holdings and the error %v", test.name, count, err)
		}
	}
}
