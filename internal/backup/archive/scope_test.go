package archive

import "testing"

func TestScope_Describe(t *testing.T) {
	t.Parallel()
	for want, scope := range map[string]Scope{
		"all tables and partitions":                  {},
		`table "a"`:                                  {Tables: []string{"a"}},
		`table "a", partition-7 and the store`:       {Tables: []string{"a"}, Partitions: []int{7}, Store: true},
		"partition-1 and partition-2":                {Partitions: []int{1, 2}},
		"partition-0 to partition-2 and partition-4": {Partitions: []int{0, 1, 2, 4}},
	} {
		if got := scope.Describe(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
