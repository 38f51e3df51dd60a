package call

import (
	"context"
	"encoding/json"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

const (
	tracerName = "github.com/skshohagmiah/clusterkit/workload"
	// maxQueuedSpans limits the spans that wait for an exporter.
	maxQueuedSpans = 8192
)

// tracer records a span for each call, and a child for each message on its owner. No span has a key or a value.
// A nil tracer records nothing.
type tracer struct {
	tracer trace.Tracer
	// ends ends the spans. That may export them, and must not delay a call.
	ends guard.Queue
}

func newTracer(provider trace.TracerProvider) *tracer {
	if provider == nil {
		return nil
	}
	return &tracer{tracer: provider.Tracer(tracerName), ends: guard.Queue{Limit: maxQueuedSpans}}
}

// start begins a span. The result is nil if tracing is off, or the application's tracer panics.
func (t *tracer) start(
	ctx context.Context, kind trace.SpanKind, function, nodeID string, items int,
) (_ context.Context, span trace.Span) {
	if t == nil {
		return ctx, nil
	}
	attributes := trace.WithAttributes(
		attribute.String("rpc.system.name", "clusterkit"), attribute.String("rpc.method", function),
		attribute.String("clusterkit.node", nodeID), attribute.Int("clusterkit.items", items))
	_ = guard.Call(func() error {
		ctx, span = t.tracer.Start(ctx, function, trace.WithSpanKind(kind), attributes)
		return nil
	})
	return ctx, span
}

// end ends a span of start, and marks it as failed if any item has.
func (t *tracer) end(span trace.Span, failedItems int) {
	now := time.Now()
	t.ends.Call(func() {
		if failedItems > 0 {
			span.SetAttributes(attribute.Int("clusterkit.failed_items", failedItems))
			span.SetStatus(codes.Error, "items have failed")
		}
		span.End(trace.WithTimestamp(now))
	})
}

func (t *tracer) flush() {
	if t != nil {
		t.ends.Flush()
	}
}

var propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})

// injectTrace returns the span context and the baggage of ctx as W3C headers in JSON, or nil if it has neither.
func injectTrace(ctx context.Context) []byte {
	if !trace.SpanContextFromContext(ctx).IsValid() && baggage.FromContext(ctx).Len() == 0 {
		return nil
	}
	headers := propagation.MapCarrier{}
	propagator.Inject(ctx, headers)
	encoded, _ := json.Marshal(headers) // Strings always have a JSON form.
	return encoded
}

// extractTrace returns a child of ctx with a result of injectTrace.
func extractTrace(ctx context.Context, encoded []byte) context.Context {
	if len(encoded) == 0 {
		return ctx
	}
	var headers propagation.MapCarrier
	_ = json.Unmarshal(encoded, &headers) // A call does not fail for its trace.
	return propagator.Extract(ctx, headers)
}
