package replica

import (
	"context"
	"errors"
	"net/http"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// A trace has a span for the call, a child for each request that reaches a node, and below that a span for the
// commit. No span contains a key or a value. docs/tracing.md describes the spans.
//
// Without a TracerProvider, each function in this file returns after it has tested for nil.

// tracerName is the instrumentation scope of all spans.
const tracerName = "github.com/skshohagmiah/clusterkit/replica"

// The attributes of spans. The first four follow the OpenTelemetry semantic conventions for databases.
const (
	attributeSystem    = attribute.Key("db.system.name")
	attributeOperation = attribute.Key("db.operation.name")
	attributeTable     = attribute.Key("db.collection.name")
	attributeErrorType = attribute.Key("error.type")
	attributeNode      = attribute.Key("clusterkit.node")
	attributePartition = attribute.Key("clusterkit.partition")
	attributeStatus    = attribute.Key("clusterkit.status")
	attributeEpoch     = attribute.Key("clusterkit.epoch")
	attributeLogIndex  = attribute.Key("clusterkit.log_index")
	attributeCause     = attribute.Key("clusterkit.cause")
)

// tracer lets an atomic.Pointer hold a trace.Tracer.
type tracer struct{ trace.Tracer }

// guardTracing runs f, which calls the application's tracer or one of its spans. A panic there loses trace data,
// but must not fail the request. Spans are too frequent for the goroutine of guard.Isolate.
func guardTracing(f func()) {
	_ = guard.Call(func() error {
		f()
		return nil
	})
}

// Start starts a span. If the tracer panics, the span records nothing.
func (t *tracer) Start(
	ctx context.Context, name string, options ...trace.SpanStartOption,
) (context.Context, trace.Span) {
	var span trace.Span = noop.Span{}
	guardTracing(func() { ctx, span = t.Tracer.Start(ctx, name, options...) })
	return ctx, span
}

func endGuarded(span trace.Span) {
	guardTracing(func() { span.End() })
}

// spanContextOf returns an invalid context if the span panics.
func spanContextOf(span trace.Span) (c trace.SpanContext) {
	guardTracing(func() { c = span.SpanContext() })
	return c
}

// setTracerProvider turns tracing on, unless provider is nil.
func (r *router) setTracerProvider(provider trace.TracerProvider) {
	if provider != nil {
		r.tracer.Store(&tracer{provider.Tracer(tracerName)})
	}
}

// start starts the span of an operation. The table may be "".
func (t *tracer) start(
	ctx context.Context, kind trace.SpanKind, operation, table string, attributes ...attribute.KeyValue,
) (context.Context, trace.Span) {
	name := operation
	attributes = append(attributes, attributeSystem.String("clusterkit"), attributeOperation.String(operation))
	if table != "" {
		name += " " + tableLabel(table)
		attributes = append(attributes, attributeTable.String(tableLabel(table)))
	}
	return t.Start(ctx, name, trace.WithSpanKind(kind), trace.WithAttributes(attributes...))
}

// callSpan is the span of a call of the API. The zero value means that tracing is off.
type callSpan struct{ span trace.Span }

// startCall starts the span of a call. The table may be "". The router is nil in a table with an invalid declaration.
func (r *router) startCall(ctx context.Context, operation, table string) (context.Context, callSpan) {
	if r == nil {
		return ctx, callSpan{}
	}
	t := r.tracer.Load()
	if t == nil {
		return ctx, callSpan{}
	}
	ctx, span := t.start(ctx, trace.SpanKindClient, operation, table)
	return ctx, callSpan{span}
}

// end ends the span of a call that returns *err.
func (c callSpan) end(err *error) {
	if c.span == nil {
		return
	}
	if kind := errorType(*err); kind != "" {
		markFailed(c.span, kind)
	}
	endGuarded(c.span)
}

func markFailed(span trace.Span, errorType string) {
	guardTracing(func() {
		span.SetAttributes(attributeErrorType.String(errorType))
		span.SetStatus(codes.Error, errorType)
	})
}

// errorType classifies the error of a call, whose text may contain a key. It returns "" if the call has succeeded
// or has a negative answer.
func errorType(err error) string {
	switch {
	case err == nil, errors.Is(err, ErrNotFound), errors.Is(err, ErrConditionFailed):
		return ""
	case errors.Is(err, ErrDenied):
		return "denied"
	case errors.Is(err, ErrUnknown):
		return "unknown"
	case errors.Is(err, ErrUnavailable):
		return "unavailable"
	case errors.Is(err, ErrInvalid), errors.Is(err, ErrTooLarge), errors.Is(err, ErrUnknownTable):
		return "invalid"
	}
	return "_OTHER" // The fallback of the semantic conventions.
}

// spanOf returns the span of a call, or nil if tracing is off.
func (r *router) spanOf(ctx context.Context) trace.Span {
	if r.tracer.Load() == nil {
		return nil
	}
	return trace.SpanFromContext(ctx)
}

// traceRetry records why a call waits before its next attempt.
func (r *router) traceRetry(ctx context.Context, request *protocol.Request, cause error) {
	if span := r.spanOf(ctx); span != nil && !request.Op.IsWatch() {
		guardTracing(func() { span.AddEvent("retry", trace.WithAttributes(attributeCause.String(cause.Error()))) })
	}
}

// injectTrace makes a request continue the trace of ctx. A watch would add spans without end, so it has none.
func (r *router) injectTrace(ctx context.Context, request *protocol.Request) {
	if span := r.spanOf(ctx); span != nil && !request.Op.IsWatch() {
		request.Trace = encodeSpanContext(spanContextOf(span))
	}
}

// continueTrace returns a request whose context has the parent from the W3C headers traceparent and tracestate.
// It keeps a span that a middleware has started.
func (r *router) continueTrace(request *http.Request) *http.Request {
	ctx := request.Context()
	if span := r.spanOf(ctx); span == nil || spanContextOf(span).IsValid() {
		return request
	}
	return request.WithContext(propagation.TraceContext{}.Extract(ctx, propagation.HeaderCarrier(request.Header)))
}

// Request.Trace consists of a trace ID, a span ID, one byte of flags, and the W3C tracestate.
const (
	spanIDOffset     = len(trace.TraceID{})
	traceFlagsOffset = spanIDOffset + len(trace.SpanID{})
	traceStateOffset = traceFlagsOffset + 1
)

// encodeSpanContext returns "" for an invalid context. It omits a tracestate that is too long, as W3C allows.
func encodeSpanContext(c trace.SpanContext) string {
	if !c.IsValid() {
		return ""
	}
	traceID, spanID := c.TraceID(), c.SpanID()
	encoded := append(append(traceID[:], spanID[:]...), byte(c.TraceFlags()))
	if state := c.TraceState().String(); len(encoded)+len(state) <= protocol.MaxTraceBytes {
		encoded = append(encoded, state...)
	}
	return string(encoded)
}

// decodeSpanContext returns an invalid context for malformed input. A bad trace must not fail the request.
func decodeSpanContext(encoded string) trace.SpanContext {
	if len(encoded) < traceStateOffset {
		return trace.SpanContext{}
	}
	config := trace.SpanContextConfig{TraceFlags: trace.TraceFlags(encoded[traceFlagsOffset]), Remote: true}
	copy(config.TraceID[:], encoded)
	copy(config.SpanID[:], encoded[spanIDOffset:])
	config.TraceState, _ = trace.ParseTraceState(encoded[traceStateOffset:]) // It is empty after an error.
	return trace.NewSpanContext(config)
}

// startSpan starts the span of a valid request, if its sender traces it.
func (s *store) startSpan(in *incoming, kind trace.SpanKind) {
	if in.Request.Trace == "" {
		return
	}
	t := s.router.tracer.Load()
	parent := decodeSpanContext(in.Request.Trace)
	if t == nil || !parent.IsValid() || !s.running.Load() {
		return
	}
	operation, table := classify(&in.Request)
	name := operationNames[operation]
	if in.Request.Op == protocol.OpDescribe {
		name = "describe"
	}
	if s.tables[table] == nil {
		table = "" // A client must not choose the names of spans.
	}
	in.store = s
	_, in.span = t.start(trace.ContextWithRemoteSpanContext(context.Background(), parent), kind, name, table,
		attributeNode.String(s.nodeID), attributePartition.Int(in.Request.Partition))
}

// endSpan ends the span of a request that has its response.
func (in *incoming) endSpan() {
	if in.span == nil {
		return
	}
	status := in.Response.Status
	if in.ProposedIndex != 0 {
		in.traceCommit()
	}
	guardTracing(func() { in.span.SetAttributes(attributeStatus.String(statusName(status))) })
	if failure := failureOf(status); failure != failureNone {
		markFailed(in.span, failureNames[failure])
	}
	endGuarded(in.span)
}

// statusName summarizes a status for a span.
func statusName(status protocol.Status) string {
	switch status {
	case protocol.StatusOK:
		return "ok"
	case protocol.StatusRedirect, protocol.StatusStaleCall:
		return "redirect"
	case protocol.StatusConflict:
		return "conflict"
	case protocol.StatusDuplicate, protocol.StatusDuplicateWithoutResult:
		return "duplicate"
	}
	return "refused"
}

// traceCommit records the time from the proposal of a request's log entry until now. The engine is pure and
// holds a mutex, so it only notes the time of the proposal.
func (in *incoming) traceCommit() {
	s := in.store
	proposed := time.Now().Add(in.ProposedAt - s.server.Now())
	_, span := s.router.tracer.Load().Start(trace.ContextWithSpan(context.Background(), in.span), "commit",
		trace.WithTimestamp(proposed), trace.WithAttributes(
			attributeNode.String(s.nodeID),
			attributePartition.Int(in.Request.Partition),
			attributeEpoch.Int64(int64(in.Response.Epoch)),   //#nosec G115 -- far below the limit
			attributeLogIndex.Int64(int64(in.ProposedIndex)), //#nosec G115 -- far below the limit
		))
	if failure := failureOf(in.Response.Status); failure != failureNone {
		markFailed(span, failureNames[failure])
	}
	endGuarded(span)
}

// withSpan returns the context for the requests of a round. They continue the trace of the first sampled member.
// A span has only one parent, so the other members get a link to that trace.
func (r *round) withSpan(ctx context.Context) context.Context {
	var first trace.Span
	for _, m := range r.members {
		switch {
		case m.span == nil || !spanContextOf(m.span).IsSampled():
		case first == nil:
			first = m.span
		default:
			guardTracing(func() { m.span.AddLink(trace.Link{SpanContext: spanContextOf(first)}) })
		}
	}
	if first == nil {
		return ctx
	}
	return trace.ContextWithSpan(ctx, first)
}
