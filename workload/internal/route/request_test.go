package route

import (
	"context"
	"crypto/tls"
	"net/http"
	"slices"
	"testing"
	"time"
)

func TestHandlerRequest_HidesValuesButKeepsTheCause(t *testing.T) {
	type tenantKey struct{}
	pointerKey := new(int)
	ctx := context.WithValue(context.WithValue(t.Context(), tenantKey{}, "alice"), pointerKey, "bob")
	ctx, cancel := context.WithCancelCause(ctx)
	ctx, release := endWith(handlerValues(ctx, nil), ctx, nil)
	defer release()
	r := handlerRequest(ctx, &http.Request{TLS: new(tls.ConnectionState)})
	if r.TLS != nil || r.Context().Value(tenantKey{}) != nil || r.Context().Value(pointerKey) != nil {
		t.Error("the handler sees what an envelope cannot carry")
	}
	derived, stop := context.WithTimeout(r.Context(), time.Hour)
	defer stop()
	cancel(errMoved)
	<-derived.Done()
	if context.Cause(r.Context()) != errMoved || context.Cause(derived) != errMoved {
		t.Errorf("the causes are %v and %v, want %v", context.Cause(r.Context()), context.Cause(derived), errMoved)
	}
}

func TestWildcards(t *testing.T) {
	for pattern, want := range map[string][]string{
		"": nil, "/{": nil, "/{}": nil,
		"GET /rooms/{room}/{rest...}": {"room", "rest"},
		"/{id:[0-9]+}-{name}.json/*":  {"id", "name", "*"},
	} {
		if got := slices.Collect(wildcards(pattern)); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", pattern, got, want)
		}
	}
}

func TestCallTimeout(t *testing.T) {
	for line, want := range map[string]time.Duration{
		"Grpc-Timeout:250m": 250 * time.Millisecond, "Grpc-Timeout:2H": 2 * time.Hour,
		"Connect-Timeout-Ms:1500": 1500 * time.Millisecond,
		// These set no deadline.
		"Grpc-Timeout:99999999H": 0, "Grpc-Timeout:5": 0, "Grpc-Timeout:S": 0, "Connect-Timeout-Ms:-1": 0, "Other:1": 0,
	} {
		header := make(http.Header)
		addHeaderLine(header, line)
		if got, ok := callTimeout(header); ok != (want > 0) || (ok && got != want) {
			t.Errorf("%s: got %v and %t, want %v", line, got, ok, want)
		}
	}
}
