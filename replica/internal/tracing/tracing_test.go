package tracing

import (
	"strings"
	"testing"
)

func TestDecodeSpanContext_IgnoresMalformedInput(t *testing.T) {
	t.Parallel()
	for _, encoded := range []string{"", "short", string(make([]byte, traceStateOffset))} {
		if decodeSpanContext(encoded).IsValid() {
			t.Errorf("%q is a valid span context", encoded)
		}
	}
	if c := decodeSpanContext(strings.Repeat("x", traceStateOffset) + "no state"); c.TraceState().Len() != 0 {
		t.Errorf("got the tracestate %q, want none", c.TraceState())
	}
}
