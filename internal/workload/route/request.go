package route

import (
	"context"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// normalize returns the request that a route serves or forwards for r. It does not modify r.
func normalize(r *http.Request) *http.Request {
	if isFromProgram := r.RequestURI == ""; isFromProgram && r.ContentLength == 0 && r.Body != http.NoBody {
		// http.NewRequest has other conventions than a server: nil is no body, and the length 0 is an unknown one.
		if r = r.WithContext(r.Context()); r.Body == nil {
			r.Body = http.NoBody
		} else {
			r.ContentLength = -1
		}
	}
	if strings.EqualFold(r.Header.Get("Upgrade"), "h2c") {
		// Some clients offer HTTP/2 in each request, which would cost a connection to the owner each time. A handler
		// must not accept either, because it would then get the client's requests for all other keys.
		r = r.WithContext(r.Context())
		r.Header = r.Header.Clone()
		r.Header.Del("Upgrade")
	}
	return r
}

// handlerRequest returns the request that a handler sees, whether or not r was forwarded. It removes what an envelope
// cannot carry, so that a program which depends on that fails in a test with one node. The request ends with ctx.
func handlerRequest(ctx context.Context, r *http.Request, provider trace.TracerProvider) *http.Request {
	values := serverValue
	if client := access.FromContext(ctx); client != nil {
		values = access.NewContext(values, client)
	}
	if span := trace.SpanContextFromContext(ctx); span.IsValid() {
		remote := trace.SpanFromContext(trace.ContextWithRemoteSpanContext(values, span))
		values = trace.ContextWithSpan(values, parentSpan{Span: remote, provider: provider})
	}
	if members := baggage.FromContext(ctx); members.Len() > 0 {
		values = baggage.ContextWithBaggage(values, members)
	}
	r = r.WithContext(&valuesContext{Context: ctx, values: values})
	r.TLS = nil
	return r
}

// serverValue has an empty http.Server under ServerContextKey, which is the same on every node. A ReverseProxy in a
// handler checks only that the key is set. Without it, the proxy would end a broken response as if it were complete.
var serverValue = context.WithValue(context.Background(), http.ServerContextKey, new(http.Server))

// valuesContext has the deadline and the cancellation of one context, and the values of another.
type valuesContext struct {
	context.Context
	values context.Context
}

// Value implements context.Context.
func (c *valuesContext) Value(key any) any {
	// Package context finds the cause of a cancellation with a private key, whose value is the context that ends.
	if _, isPointer := key.(*int); isPointer {
		if source, ok := c.Context.Value(key).(context.Context); ok && source.Done() == c.Done() {
			return source
		}
	}
	return c.values.Value(key)
}

// parentSpan stands for the span of the entry node. It records nothing.
type parentSpan struct {
	trace.Span
	provider trace.TracerProvider // nil for the global one
}

// TracerProvider implements trace.Span. Libraries such as otelhttp start their spans with the provider of the parent.
// That of a plain remote span would discard them.
func (s parentSpan) TracerProvider() trace.TracerProvider {
	if s.provider != nil {
		return s.provider
	}
	return otel.GetTracerProvider()
}

// grpcTimeoutUnits maps the last character of the header Grpc-Timeout to its unit.
var grpcTimeoutUnits = map[byte]time.Duration{
	'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': 1,
}

// callTimeout returns the timeout that a gRPC or Connect client has set. The handler would count it from its own
// start, which can be seconds after the request has arrived. It is left to the handler to refuse a malformed one.
func callTimeout(header http.Header) (time.Duration, bool) {
	digits, unit := header.Get("Connect-Timeout-Ms"), time.Millisecond
	if text := header.Get("Grpc-Timeout"); text != "" {
		digits, unit = text[:len(text)-1], grpcTimeoutUnits[text[len(text)-1]]
	}
	if digits == "" || unit == 0 {
		return 0, false
	}
	count, err := strconv.ParseInt(digits, 10, 64)
	timeout := time.Duration(count) * unit
	return timeout, err == nil && count >= 0 && int64(timeout/unit) == count
}

// pathValueNames returns the names for which r.PathValue has a value. It may repeat a name.
//
// Request.Pattern does not list them all: chi calls its wildcard "*", a router below a ServeMux replaces the pattern,
// and an adapter for gin sets values without one. net/http has no other list, so this function reads the request's
// private fields. If a release of Go renames those, only the names in Request.Pattern remain, and a test fails.
func pathValueNames(r *http.Request) []string {
	names := wildcards(r.Pattern)
	request := reflect.ValueOf(r).Elem()
	if matched := reflect.Indirect(request.FieldByName("pat")); matched.Kind() == reflect.Struct {
		if text := matched.FieldByName("str"); text.Kind() == reflect.String && text.String() != r.Pattern {
			names = append(names, wildcards(text.String())...)
		}
	}
	if others := request.FieldByName("otherValues"); others.Kind() == reflect.Map {
		for _, name := range others.MapKeys() {
			names = append(names, name.String())
		}
	}
	return names
}

// wildcards returns the names of the wildcards in a pattern of http.ServeMux.
func wildcards(pattern string) (names []string) {
	for segment := range strings.SplitSeq(pattern, "/") {
		if strings.HasPrefix(segment, "{") && segment != "{$}" {
			names = append(names, strings.Trim(segment, "{}."))
		}
	}
	return names
}
