package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
)

type tracedTables struct {
	numbers *Table[int]
	add     Call[int, int]
}

func newTracedTables(numbers *Table[int]) tracedTables {
	return tracedTables{numbers, Method(numbers, "add", func(n *int, _ *KeyState, delta int) (int, error) {
		*n += delta
		return *n, nil
	})}
}

// tracingLab is a cluster whose nodes and clients send their spans to one exporter through the real SDK.
type tracingLab struct {
	*lab[tracedTables]
	exporter *tracetest.InMemoryExporter
	provider *sdktrace.TracerProvider
}

func runTracing(t *testing.T, test func(l *tracingLab)) {
	t.Parallel()
	l := &tracingLab{exporter: tracetest.NewInMemoryExporter()}
	l.provider = sdktrace.NewTracerProvider(sdktrace.WithSyncer(l.exporter))
	adjust := func(o *clusterkit.Options) { o.TracerProvider = l.provider }
	declare := func(node *clusterkit.ClusterKit) tracedTables {
		return newTracedTables(New[int](node, "numbers", Options{}))
	}
	runLabWith(t, 3, false, adjust, declare, func(running *lab[tracedTables]) {
		l.lab = running
		test(l)
	})
}

func (l *tracingLab) dial(options ...client.Option) (*client.Client, tracedTables) {
	c := l.NewClient(options...)
	numbers, err := Dial[int](c, "numbers", Options{})
	must(l.T, err)
	return c, newTracedTables(numbers)
}

// trace calls f within a new trace, and returns the paths to the spans of that trace.
func (l *tracingLab) trace(f func(ctx context.Context) error) []string {
	l.T.Helper()
	ctx, root := l.provider.Tracer("test").Start(l.T.Context(), "root")
	must(l.T, f(ctx))
	return l.paths(root.SpanContext())
}

// paths returns the names from each descendant of a span up to the span, such as "Set t > set t > commit".
func (l *tracingLab) paths(parent trace.SpanContext) (paths []string) {
	for _, span := range l.exporter.GetSpans().Snapshots() {
		if span.Parent().TraceID() != parent.TraceID() || span.Parent().SpanID() != parent.SpanID() {
			continue
		}
		paths = append(paths, span.Name())
		for _, path := range l.paths(span.SpanContext()) {
			paths = append(paths, span.Name()+" > "+path)
		}
	}
	return paths
}

func (l *tracingLab) wantPath(paths []string, want string) {
	l.T.Helper()
	if !slices.Contains(paths, want) {
		l.T.Errorf("the trace has %q, want %q", paths, want)
	}
}

func TestTracing_FollowsEachCallToItsCommit(t *testing.T) {
	runTracing(t, func(l *tracingLab) {
		const key = "{secret}key"
		c, dialed := l.dial(client.WithTracerProvider(l.provider))
		callers := []tracedTables{dialed}
		for _, node := range l.Running() {
			callers = append(callers, node.App) // One of them is the primary.
		}
		for _, a := range callers {
			paths := l.trace(func(ctx context.Context) error {
				setErr := a.numbers.Set(ctx, key, 1)
				_, getErr := a.numbers.Get(ctx, key)
				_, updateErr := a.numbers.Update(ctx, key, func(n *int, _ *KeyState) error { *n++; return nil })
				_, addErr := a.add(ctx, key, 1)
				manyErr := a.numbers.SetMany(ctx, map[string]int{key: 1, "secret": 2})
				_, getManyErr := a.numbers.GetMany(ctx, key)
				_, prefixErr := a.numbers.DeletePrefix(ctx, "secret")
				return errors.Join(setErr, getErr, updateErr, addErr, manyErr, getManyErr, prefixErr,
					a.numbers.Delete(ctx, key))
			})
			l.wantPath(paths, "Set numbers > set numbers > commit")
			l.wantPath(paths, "Get numbers > get numbers")
			l.wantPath(paths, "Update numbers > get_for_update numbers")
			l.wantPath(paths, "Update numbers > update numbers > commit")
			l.wantPath(paths, "add numbers > method numbers > update numbers > commit")
			l.wantPath(paths, "SetMany numbers > set numbers > commit")
			l.wantPath(paths, "GetMany numbers > get numbers")
			l.wantPath(paths, "DeletePrefix numbers > Scan numbers > scan numbers")
			l.wantPath(paths, "Delete numbers > delete numbers > commit")
		}
		l.wantPath(l.trace(func(ctx context.Context) error {
			return Transact(ctx, c, "secret", func(txn *Txn) error { return dialed.numbers.In(txn).Set(key, 1) })
		}), "Transact > transact numbers > commit")

		for _, span := range l.exporter.GetSpans().Snapshots() {
			if text := fmt.Sprint(span.Name(), span.Attributes(), span.Events()); strings.Contains(text, "secret") {
				l.T.Errorf("a span contains a key: %s", text)
			}
		}
	})
}

func TestTracing_CommitIsOnThePrimaryAndWithinItsRequest(t *testing.T) {
	runTracing(t, func(l *tracingLab) {
		_, a := l.dial(client.WithTracerProvider(l.provider))
		time.Sleep(time.Minute) // The planner balances the primaries.
		must(l.T, a.numbers.Set(l.T.Context(), "key", 1))
		spans := l.exporter.GetSpans().Snapshots()
		commit, request := spans[len(spans)-3], spans[len(spans)-2]
		partition, err := a.numbers.Partition("key")
		must(l.T, err)
		primary := attribute.String("clusterkit.node", l.Primary(partition).Kit.GetMyNodeID())
		if commit.Name() != "commit" || !slices.Contains(commit.Attributes(), primary) ||
			commit.StartTime().Before(request.StartTime()) || commit.EndTime().After(request.EndTime()) {
			l.T.Errorf("got %+v in %+v", tracetest.SpanStubFromReadOnlySpan(commit),
				tracetest.SpanStubFromReadOnlySpan(request))
		}
	})
}

func TestTracing_ContinuesATraceparent(t *testing.T) {
	runTracing(t, func(l *tracingLab) {
		parent := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}})
		put := func(flags string) {
			r := httptest.NewRequest(http.MethodPut, "/key", strings.NewReader("1"))
			r.Header.Set("Traceparent", fmt.Sprintf("00-%s-%s-%s", parent.TraceID(), parent.SpanID(), flags))
			r.Header.Set("Tracestate", "vendor=value")
			w := httptest.NewRecorder()
			l.Running()[1].App.numbers.ServeHTTP(w, r)
			if w.Code >= 300 {
				l.T.Fatalf("PUT = %d %s", w.Code, w.Body)
			}
		}
		put("00")
		if spans := l.exporter.GetSpans().Snapshots(); len(spans) > 0 {
			l.T.Errorf("a trace that is not sampled has %d spans", len(spans))
		}
		put("01")
		l.wantPath(l.paths(parent), "Update numbers > update numbers > commit")
		for _, span := range l.exporter.GetSpans().Snapshots() {
			if got := span.SpanContext().TraceState().String(); got != "vendor=value" {
				l.T.Errorf("span %s has the tracestate %q", span.Name(), got)
			}
		}
	})
}

func TestTracing_IsOffWithoutAProvider(t *testing.T) {
	runTracing(t, func(l *tracingLab) {
		_, a := l.dial()
		if paths := l.trace(func(ctx context.Context) error { return a.numbers.Set(ctx, "key", 1) }); paths != nil {
			l.T.Errorf("the trace has %q, want no spans", paths)
		}
	})
}

func TestTracing_LinksCombinedUpdates(t *testing.T) {
	runTracing(t, func(l *tracingLab) {
		_, a := l.dial(client.WithTracerProvider(l.provider))
		var updates sync.WaitGroup
		for range 10 {
			updates.Go(func() {
				_, err := a.numbers.Update(l.T.Context(), "key", func(*int, *KeyState) error {
					time.Sleep(time.Millisecond) // The other calls queue up for the next round.
					return nil
				})
				if err != nil {
					l.T.Error(err)
				}
			})
		}
		updates.Wait()
		hasCommit := func(c trace.SpanContext) bool { return slices.Contains(l.paths(c), "update numbers > commit") }
		for _, span := range l.exporter.GetSpans().Snapshots() {
			linksToCommit := slices.ContainsFunc(span.Links(), func(link sdktrace.Link) bool {
				return hasCommit(link.SpanContext)
			})
			if span.Name() == "Update numbers" && !hasCommit(span.SpanContext()) && !linksToCommit {
				l.T.Error("an Update has neither a commit nor a link to one")
			}
		}
	})
}

func TestTracing_ReportsRetriesAndErrors(t *testing.T) {
	runTracing(t, func(l *tracingLab) {
		_, a := l.dial(client.WithTracerProvider(l.provider))
		lastSpan := func() sdktrace.ReadOnlySpan {
			spans := l.exporter.GetSpans().Snapshots()
			return spans[len(spans)-1]
		}
		if _, err := a.numbers.Get(l.T.Context(), "key"); !errors.Is(err, ErrNotFound) {
			l.T.Fatalf("Get = %v, want ErrNotFound", err)
		}
		if status := lastSpan().Status(); status.Code != codes.Unset {
			l.T.Errorf("a missing key has the status %v", status)
		}
		for i := range l.Running() {
			l.Crash(i)
		}
		time.Sleep(time.Second)
		if _, err := a.numbers.Get(l.T.Context(), "key"); !errors.Is(err, ErrUnavailable) {
			l.T.Fatalf("Get = %v, want ErrUnavailable", err)
		}
		want := sdktrace.Status{Code: codes.Error, Description: "unavailable"}
		if span := lastSpan(); span.Status() != want || len(span.Events()) == 0 {
			l.T.Errorf("got the status %v and %d events, want %v and retries", span.Status(), len(span.Events()), want)
		}
	})
}
