// Package tracing records table calls as OpenTelemetry spans, and carries their context between processes.
//
// A trace has a span for the call, a child for each request that reaches a node, and below that a span for the
// commit. No span contains a key or a value.
package tracing

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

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

// Tracer starts the spans of one node or client. Tracing is off in the zero value, and each method then returns
// after one atomic load. The methods may be called concurrently.
type Tracer struct {
	// tracer is atomic because a node learns its provider in Start, when calls may already be waiting.
	tracer atomic.Pointer[guardedTracer]
}

// maxQueuedSpans limits the spans that wait for an exporter. It is four times the default
// queue of OpenTelemetry's WithBatcher, because one commit can end thousands of requests.
const maxQueuedSpans = 8192

// SetProvider turns tracing on, unless provider is nil.
func (t *Tracer) SetProvider(provider trace.TracerProvider) {
	if provider != nil {
		t.tracer.Store(&guardedTracer{Tracer: provider.Tracer(tracerName), ends: guard.Queue{Limit: maxQueuedSpans}})
	}
}

// Flush waits up to a second until all spans have ended. Call it when the node or the client stops.
func (t *Tracer) Flush() {
	if tracer := t.tracer.Load(); tracer != nil {
		tracer.ends.Flush()
	}
}

// guardedTracer recovers from the panics of a trace.Tracer.
type guardedTracer struct {
	trace.Tracer
	// ends ends the spans. That may export them, and must not block a goroutine that serves requests or renews locks.
	ends guard.Queue
}

// endInQueue is endSpan with a limit on the wait. A span that is not sampled reaches no exporter, and skips the queue.
func (t *guardedTracer) endInQueue(span trace.Span, errorType string) {
	if !spanContextOf(span).IsSampled() {
		endSpan(span, errorType)
		return
	}
	now := trace.WithTimestamp(time.Now())
	t.ends.Call(func() { endSpan(span, errorType, now) })
}

// guardTracing runs f, which calls the application's tracer or one of its spans. A panic there loses trace data,
// but must not fail the request. Spans are too frequent for the goroutine of guard.Isolate.
func guardTracing(f func()) {
	_ = guard.Call(func() error {
		f()
		return nil
	})
}

// Start starts a span. If the tracer panics, the span records nothing.
func (t *guardedTracer) Start(
	ctx context.Context, name string, options ...trace.SpanStartOption,
) (context.Context, trace.Span) {
	var span trace.Span = noop.Span{}
	guardTracing(func() { ctx, span = t.Tracer.Start(ctx, name, options...) })
	return ctx, span
}

// startOperation starts the span of an operation. The table may be "".
func (t *guardedTracer) startOperation(
	ctx context.Context, kind trace.SpanKind, operation, table string, attributes ...attribute.KeyValue,
) (context.Context, trace.Span) {
	name := operation
	attributes = append(attributes, attributeSystem.String("clusterkit"), attributeOperation.String(operation))
	if table != "" {
		name += " " + table
		attributes = append(attributes, attributeTable.String(table))
	}
	return t.Start(ctx, name, trace.WithSpanKind(kind), trace.WithAttributes(attributes...))
}

// spanContextOf returns an invalid context if the span panics.
func spanContextOf(span trace.Span) (c trace.SpanContext) {
	guardTracing(func() { c = span.SpanContext() })
	return c
}

// CallSpan is the span of a call of the API. The zero value means that tracing is off.
type CallSpan struct {
	tracer *guardedTracer
	span   trace.Span
}

// StartCall starts the span of a call. The table may be "". The receiver may be nil.
func (t *Tracer) StartCall(ctx context.Context, operation, table string) (context.Context, CallSpan) {
	if t == nil || t.tracer.Load() == nil {
		return ctx, CallSpan{}
	}
	ctx, span := t.tracer.Load().startOperation(ctx, trace.SpanKindClient, operation, table)
	return ctx, CallSpan{t.tracer.Load(), span}
}

// End ends the span of a call that returns *err.
func (c CallSpan) End(err *error) {
	if c.span != nil {
		c.tracer.endInQueue(c.span, errorType(*err))
	}
}

// endSpan ends a span, and marks it as failed unless errorType is "".
func endSpan(span trace.Span, errorType string, options ...trace.SpanEndOption) {
	if errorType != "" {
		guardTracing(func() {
			span.SetAttributes(attributeErrorType.String(errorType))
			span.SetStatus(codes.Error, errorType)
		})
	}
	guardTracing(func() { span.End(options...) })
}

// errorType classifies the error of a call, whose text may contain a key. It returns "" if the call has succeeded
// or has a negative answer.
func errorType(err error) string {
	switch {
	case err == nil, errors.Is(err, tableerr.ErrNotFound), errors.Is(err, tableerr.ErrConditionFailed),
		errors.Is(err, tableerr.ErrNoAnswer):
		return ""
	case errors.Is(err, tableerr.ErrDenied):
		return "denied"
	case errors.Is(err, tableerr.ErrUnknown):
		return "unknown"
	case errors.Is(err, tableerr.ErrUnavailable):
		return "unavailable"
	case errors.Is(err, tableerr.ErrInvalid), errors.Is(err, tableerr.ErrTooLarge),
		errors.Is(err, tableerr.ErrUnknownTable):
		return "invalid"
	}
	return "_OTHER" // The fallback of the semantic conventions.
}

// SpanOf returns the span of a call, or nil if tracing is off.
func (t *Tracer) SpanOf(ctx context.Context) trace.Span {
	if t.tracer.Load() == nil {
		return nil
	}
	return trace.SpanFromContext(ctx)
}

// IsSampled reports whether ctx has a span that is exported, so that a request would get a span too.
func (t *Tracer) IsSampled(ctx context.Context) bool {
	span := t.SpanOf(ctx)
	return span != nil && spanContextOf(span).IsSampled()
}

// RecordRetry records why a call waits before its next attempt.
func (t *Tracer) RecordRetry(ctx context.Context, request *protocol.Request, cause error) {
	if span := t.SpanOf(ctx); span != nil && !request.Op.IsWatch() {
		guardTracing(func() { span.AddEvent("retry", trace.WithAttributes(attributeCause.String(cause.Error()))) })
	}
}

// Inject makes a request continue the trace of ctx. A watch would add spans without end, so it has none.
func (t *Tracer) Inject(ctx context.Context, request *protocol.Request) {
	if span := t.SpanOf(ctx); span != nil && !request.Op.IsWatch() {
		request.Trace = encodeSpanContext(spanContextOf(span))
	}
}

// ContinueHTTP returns a request whose context has the parent from the W3C headers traceparent and tracestate.
// It keeps a span that a middleware has started.
func (t *Tracer) ContinueHTTP(request *http.Request) *http.Request {
	ctx := request.Context()
	if span := t.SpanOf(ctx); span == nil || spanContextOf(span).IsValid() {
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

// Request describes a request that a node handles.
type Request struct {
	// Parent is the value of protocol.Request.Trace.
	Parent string
	// Table may be "".
	Node, Operation, Table string
	Partition              int
}

// StartRequest starts the span of a request. It returns nil if tracing is off or the parent is invalid.
func (t *Tracer) StartRequest(kind trace.SpanKind, request Request) trace.Span {
	parent := decodeSpanContext(request.Parent)
	if t.tracer.Load() == nil || !parent.IsValid() {
		return nil
	}
	ctx := trace.ContextWithRemoteSpanContext(context.Background(), parent)
	_, span := t.tracer.Load().startOperation(ctx, kind, request.Operation, request.Table,
		attributeNode.String(request.Node), attributePartition.Int(request.Partition))
	return span
}

// EndRequest ends a span of StartRequest. failure is why the node could not serve the request, or "".
func (t *Tracer) EndRequest(span trace.Span, status protocol.Status, failure string) {
	guardTracing(func() { span.SetAttributes(attributeStatus.String(statusName(status))) })
	t.tracer.Load().endInQueue(span, failure)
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

// Commit describes the replication of one log entry.
type Commit struct {
	Node      string
	Partition int
	Position  replog.Position
	Proposed  time.Time
}

// RecordCommit adds a child to a span of StartRequest. The child lasts from the proposal until now.
// failure is as in EndRequest.
func (t *Tracer) RecordCommit(request trace.Span, commit Commit, failure string) {
	_, span := t.tracer.Load().Start(trace.ContextWithSpan(context.Background(), request), "commit",
		trace.WithTimestamp(commit.Proposed), trace.WithAttributes(
			attributeNode.String(commit.Node),
			attributePartition.Int(commit.Partition),
			attributeEpoch.Int64(int64(commit.Position.Epoch)),    //#nosec G115 -- far below the limit
			attributeLogIndex.Int64(int64(commit.Position.Index)), //#nosec G115 -- far below the limit
		))
	t.tracer.Load().endInQueue(span, failure)
}

// Join adds a call to those that share a request, and returns the parent for that request. The parent is the first
// sampled span, or nil. A span has only one parent, so the later calls get a link to it. Both arguments may be nil.
func Join(parent, call trace.Span) trace.Span {
	if call == nil || !spanContextOf(call).IsSampled() {
		return parent
	}
	if parent == nil {
		return call
	}
	guardTracing(func() { call.AddLink(trace.Link{SpanContext: spanContextOf(parent)}) })
	return parent
}
