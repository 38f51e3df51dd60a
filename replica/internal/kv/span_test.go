package kv

import (
	"fmt"
	"testing"
)

// span returns the span between two letters, such as "ac" for [a, c).
func span(bounds string) Span { return Span{Start: []byte(bounds[:1]), End: []byte(bounds[1:])} }

func TestSpan_RelatesToAnother(t *testing.T) {
	for _, test := range []struct {
		other                     string
		overlaps, touches, covers bool
		enclosed                  string
	}{
		{"ab", false, false, false, "af"},
		{"ac", false, true, false, "af"},
		{"ad", true, true, false, "af"},
		{"cf", true, true, true, "cf"},
		{"de", true, true, true, "cf"},
		{"dd", false, false, true, "cf"},
		{"fg", false, true, false, "cg"},
	} {
		s, other := span("cf"), span(test.other)
		got := fmt.Sprint(s.Overlaps(other), s.Touches(other), s.Covers(other), s.Enclose(other))
		if want := fmt.Sprint(test.overlaps, test.touches, test.covers, span(test.enclosed)); got != want {
			t.Errorf("cf and %s: got %s, want %s", test.other, got, want)
		}
	}
}

func TestSpan_SubtractAll(t *testing.T) {
	got := fmt.Sprintf("%s", span("az").SubtractAll([]Span{span("mp"), span("kk"), span("ac"), span("nq")}))
	if want := "[{c m} {q z}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
