package verdict

import "testing"

func TestResults_Settle(t *testing.T) {
	t.Parallel()
	logged := Results{{10, 1}, {20, 2}, {1 << 62, 3}}.AppendTo(nil)
	for _, test := range []struct {
		name        string
		own         Results
		after, want uint64
		left        int
	}{
		{"equal", Results{{5, 9}, {10, 1}, {20, 2}, {1 << 62, 3}, {1<<62 + 1, 4}}, 0, 0, 1},
		{"opened in the middle", Results{{20, 7}, {1 << 62, 7}}, 0, 20, 0},
		{"repaired in the middle", Results{{20, 7}, {1 << 62, 7}}, 20, 1 << 62, 0},
		{"opened later", nil, 0, 0, 0},
	} {
		if got := test.own.Settle(logged, test.after); got != test.want || len(test.own) != test.left {
			t.Errorf("%s: got %d, and %v is left", test.name, got, test.own)
		}
	}
}
