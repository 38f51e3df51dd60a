package version

import "testing"

func TestRange_Contains(t *testing.T) {
	t.Parallel()
	r := Range{Min: 2, Max: 3}
	for v, want := range map[int]bool{1: false, 2: true, 3: true, 4: false} {
		if got := r.Contains(v); got != want {
			t.Errorf("Contains(%d) = %v, want %v", v, got, want)
		}
	}
}

func TestRange_Refusal(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		supported Range
		found     int
		want      string
	}{
		{Range{1, 1}, 2, "the backup has format version 2, but ClusterKit " + Release + " supports 1; " +
			"use a newer release of ClusterKit"},
		{Range{2, 3}, 1, "the backup has format version 1, but ClusterKit " + Release + " supports 2 to 3; " +
			"use an older release of ClusterKit that supports it, and upgrade from there"},
	} {
		if got := tc.supported.Refusal("the backup has format version", tc.found); got != tc.want {
			t.Errorf("got %q, want %q", got, tc.want)
		}
	}
}
