package route

import (
	"context"
	"iter"
	"net/http"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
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
func handlerRequest(ctx context.Context, r *http.Request) *http.Request {
	// A copy of r would keep the path values that the pattern does not name, and net/http has no way to list those.
	visible := (&http.Request{
		Method: r.Method, URL: r.URL, RequestURI: r.RequestURI, Pattern: r.Pattern,
		Proto: r.Proto, ProtoMajor: r.ProtoMajor, ProtoMinor: r.ProtoMinor,
		Host: r.Host, RemoteAddr: r.RemoteAddr, Close: r.Close, Header: r.Header, Trailer: r.Trailer,
		Body: r.Body, ContentLength: r.ContentLength, TransferEncoding: r.TransferEncoding,
		Form: r.Form, PostForm: r.PostForm,
	}).WithContext(ctx)
	for name := range wildcards(r.Pattern) {
		visible.SetPathValue(name, r.PathValue(name))
	}
	return visible
}

// handlerValues returns a context that never ends, and has only those values of ctx that an envelope can carry.
func handlerValues(ctx context.Context, provider trace.TracerProvider) context.Context {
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
	return values
}

// serverValue has an empty http.Server under ServerContextKey, which is the same on every node. A ReverseProxy in a
// handler checks only that the key is set. Without it, the proxy would end a broken response as if it were complete.
var serverValue = context.WithValue(context.Background(), http.ServerContextKey, new(http.Server))

// endWith returns a child of values that is canceled when request is, with the same cause. Its deadline is that of
// request. If the cause is ownership.ErrRequestStopped, the child lasts until onStop returns, unless that is nil. The
// caller must call release.
func endWith(values, request context.Context, onStop func(child context.Context)) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(values)
	stopTimer := func() {}
	deadline, hasDeadline := request.Deadline()
	if hasDeadline {
		ctx, stopTimer = context.WithDeadline(ctx, deadline)
	}
	follow := func() {
		if err := request.Err(); err == context.Canceled || (err != nil && !hasDeadline) {
			if onStop != nil && context.Cause(request) == ownership.ErrRequestStopped {
				onStop(ctx)
			}
			cancel(context.Cause(request))
		}
	}
	follow() // No work may begin for a request that has ended already.
	stopFollowing := context.AfterFunc(request, follow)
	return ctx, func() {
		stopFollowing()
		stopTimer()
		cancel(nil)
	}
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

// wildcards yields the names of the path values in a pattern. It understands "{name}" and "{name...}" of
// http.ServeMux, "{name:regexp}" of chi and gorilla/mux, and the final "*" of chi. It may yield further names, such as
// "2" for "{id:[0-9]{2}}", which do no harm.
func wildcards(pattern string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, rest, found := strings.Cut(pattern, "{"); found; _, rest, found = strings.Cut(rest, "{") {
			if end := strings.IndexAny(rest, ":}"); end > 0 && !yield(strings.TrimSuffix(rest[:end], "...")) {
				return
			}
		}
		if strings.HasSuffix(pattern, "*") {
			yield("*")
		}
	}
}
