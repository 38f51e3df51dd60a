package format

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func TestSpanSet_MergesAndCutsSpans(t *testing.T) {
	set := NewSpanSet(textSpan("m", "p"), textSpan("c", "f"), textSpan("a", "c"),
		textSpan("d", "e"), textSpan("z", "y"))
	for want, got := range map[string]SpanSet{
		"[{a f} {m p}]":       set,
		"[{a p}]":             set.With(textSpan("f", "m")),
		"[{a b} {c e} {n p}]": set.Without(textSpan("b", "c"), textSpan("e", "n")),
		"[{e f}]":             set.Within(textSpan("e", "m")),
	} {
		if text := fmt.Sprintf("%s", got); text != want {
			t.Errorf("got %s, want %s", text, want)
		}
	}
}

func textSpan(start, end string) kv.Span { return kv.Span{Start: []byte(start), End: []byte(end)} }
