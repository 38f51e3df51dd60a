package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// exitingCodec calls runtime.Goexit when it reads the value 1.
type exitingCodec struct{ Codec }

func (c exitingCodec) Unmarshal(data []byte, v any) error {
	if string(data) == "1" {
		runtime.Goexit()
	}
	return c.Codec.Unmarshal(data, v)
}

// namelessCodec panics in all methods.
type namelessCodec struct{ Codec }

// faultyProvider makes spans that panic when they change or end.
type (
	faultyProvider struct{ noop.TracerProvider }
	faultyTracer   struct{ noop.Tracer }
	faultySpan     struct{ noop.Span }
)

func (faultyProvider) Tracer(string, ...trace.TracerOption) trace.Tracer { return faultyTracer{} }

func (faultyTracer) Start(ctx context.Context, _ string, _ ...trace.SpanStartOption) (context.Context, trace.Span) {
	return trace.ContextWithSpan(ctx, faultySpan{}), faultySpan{}
}

func (faultySpan) SetAttributes(...attribute.KeyValue)   { panic("on purpose") }
func (faultySpan) SetStatus(codes.Code, string)          { panic("on purpose") }
func (faultySpan) AddEvent(string, ...trace.EventOption) { panic("on purpose") }
func (faultySpan) End(...trace.SpanEndOption)            { panic("on purpose") }

func (faultySpan) SpanContext() trace.SpanContext {
	return trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}})
}

func TestApplicationFaults_FailOnlyTheirCall(t *testing.T) {
	var nilError error = (*fs.PathError)(nil)
	var jobs *Table[int]
	var notify func(replication.Notice)
	config := apiConfig{
		adjust: func(o *clusterkit.Options) { o.TracerProvider = faultyProvider{} },
		declare: func(node *clusterkit.ClusterKit) {
			onLoss := func(int) { panic("on purpose") }
			jobs = New[int](node, "jobs", Options{Codec: JSON, PrimaryOnly: true, OnPossibleLoss: onLoss})
			jobs.service.AdjustServer(func(config *server.Config) { notify = config.OnNotice })
			jobs.Reconcile(func(context.Context, string, int) (time.Duration, error) { return 0, nilError })
		},
	}
	runAPI(t, config, func(l *apiLab) {
		_, err := jobs.Update(l.ctx, "key", func(*int, *KeyState) error { return nilError })
		wantError(l.T, err, ErrPanicked)
		err = Transact(l.ctx, l.kit(1), "tag", func(*Txn) error { return nilError })
		wantError(l.T, err, ErrPanicked)
		_, err = Dial[int](l.NewClient(), "jobs", Options{Codec: namelessCodec{}})
		wantError(l.T, err, ErrPanicked)

		canceled, cancel := context.WithCancelCause(l.ctx)
		cancel(nilError)
		err = jobs.SetMany(canceled, map[string]int{"key": 1})
		wantError(l.T, err, context.Canceled)

		must(l.T, jobs.SetMany(l.ctx, map[string]int{"{a}1": 1, "{a}2": 2}))
		l.Await(time.Minute, "Reconcile is retried", func() bool {
			return len(l.Logged("reconciling a key failed", "failures=2")) > 0
		})

		exiting, err := Dial[int](l.NewClient(), "jobs", Options{Codec: exitingCodec{JSON}})
		must(l.T, err)
		values, err := exiting.GetMany(l.ctx, "{a}1", "{a}2")
		failed, _ := errors.AsType[KeyErrors](err)
		if values["{a}2"] != 2 || !errors.Is(failed["{a}1"], ErrPanicked) {
			l.T.Errorf("GetMany = %v, %v; want one value and ErrPanicked", values, err)
		}

		notify(replication.Notice{Kind: replication.NoticeUncleanFailover})
		if len(l.Logged("OnPossibleLoss failed")) == 0 {
			l.T.Error("the panic of OnPossibleLoss is not in the log")
		}
	})
}

func TestReconcile_FencesOnlyItsOwnCluster(t *testing.T) {
	t.Parallel()
	var contexts chan context.Context
	separate := func(o *clusterkit.Options) {
		o.JoinAddr = ""
		o.Bootstrap = true
	}
	setup := func(node *clusterkit.ClusterKit) *Table[int] {
		table := New[int](node, "jobs", Options{})
		table.Reconcile(func(ctx context.Context, key string, _ int) (time.Duration, error) {
			if key == "source" && len(contexts) == 0 {
				contexts <- context.WithoutCancel(ctx)
			}
			return 0, nil
		})
		return table
	}
	runLabWith(t, 1, false, separate, setup, func(l *lab[*Table[int]]) {
		contexts = make(chan context.Context, 1)
		set := func(ctx context.Context, node int, key string) error { return l.Running()[node].App.Set(ctx, key, 1) }
		l.Start(2)
		if err := errors.Join(set(l.T.Context(), 1, "source"), set(l.T.Context(), 2, "copy")); err != nil {
			l.T.Fatal(err)
		}
		fenced := <-contexts
		for node := 1; node <= 2; node++ {
			l.Stop(node)
			l.Start(node) // The restart ends all epochs.
		}
		if err := set(fenced, 2, "copy"); err != nil {
			l.T.Errorf("a write to another cluster returned %v", err)
		}
		if err := set(fenced, 1, "copy"); !errors.Is(err, ErrFenced) {
			l.T.Errorf("a write to the same cluster returned %v, want ErrFenced", err)
		}
	})
}

// stalledExporter blocks like an exporter whose collector hangs, until done is closed.
type stalledExporter struct {
	sdktrace.SpanProcessor
	done <-chan struct{}
}

func (e stalledExporter) OnEnd(sdktrace.ReadOnlySpan) { <-e.done }

func TestApplicationStalls_DelayNoRequest(t *testing.T) {
	var resumed chan struct{}
	var notify func(replication.Notice)
	var losses atomic.Int64
	var local *Table[int]
	config := apiConfig{
		adjust: func(o *clusterkit.Options) {
			if resumed == nil {
				resumed = make(chan struct{}) // It must belong to the test's bubble.
			}
			exporter := stalledExporter{tracetest.NewSpanRecorder(), resumed}
			o.TracerProvider = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(exporter))
		},
		declare: func(node *clusterkit.ClusterKit) {
			onLoss := func(int) {
				<-resumed
				losses.Add(1)
			}
			local = New[int](node, "jobs", Options{PrimaryOnly: true, OnPossibleLoss: onLoss})
			local.service.AdjustServer(func(config *server.Config) { notify = config.OnNotice })
		},
	}
	runAPI(t, config, func(l *apiLab) {
		notify(replication.Notice{Kind: replication.NoticeUncleanFailover})
		notify(replication.Notice{Kind: replication.NoticeUncleanFailover})
		traced := l.NewClient(client.WithTracerProvider(sdktrace.NewTracerProvider()))
		jobs, err := Dial[int](traced, "jobs", Options{PrimaryOnly: true})
		must(l.T, err)
		for i := range 20 {
			key := fmt.Sprint(i)
			if err := errors.Join(jobs.Set(l.ctx, key, i), local.Delete(l.ctx, key)); err != nil {
				l.T.Error(err)
				break
			}
		}
		close(resumed)
		l.Await(time.Second, "OnPossibleLoss has had both calls", func() bool { return losses.Load() == 2 })
	})
}

// slowExporter takes longer for each span than a call waits for it.
type slowExporter struct{ sdktrace.SpanProcessor }

func (e slowExporter) OnEnd(span sdktrace.ReadOnlySpan) {
	time.Sleep(15 * time.Millisecond)
	e.SpanProcessor.OnEnd(span)
}

func TestClientClose_WaitsForQueuedSpans(t *testing.T) {
	config := apiConfig{declare: func(node *clusterkit.ClusterKit) { New[int](node, "jobs", Options{}) }}
	runAPI(t, config, func(l *apiLab) {
		const calls = 20
		spans := tracetest.NewSpanRecorder()
		provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(slowExporter{spans}))
		traced := l.NewClient(client.WithTracerProvider(provider))
		jobs, err := Dial[int](traced, "jobs", Options{})
		must(l.T, err)
		for i := range calls {
			must(l.T, jobs.Set(l.ctx, fmt.Sprint(i), i))
		}
		must(l.T, traced.Close())
		if ended := len(spans.Ended()); ended != calls {
			l.T.Errorf("%d spans have ended, want %d", ended, calls)
		}
	})
}

// A node traces the HTTP requests for tables that it does not declare in a second queue.
func TestStop_WaitsOneSecondForAllQueuedSpans(t *testing.T) {
	var resumed chan struct{}
	config := apiConfig{
		adjust: func(o *clusterkit.Options) {
			if o.NodeID == "node-1" {
				resumed = make(chan struct{})
				exporter := stalledExporter{tracetest.NewSpanRecorder(), resumed}
				o.TracerProvider = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(exporter))
			}
		},
		declare: func(node *clusterkit.ClusterKit) {
			if node.GetMyNodeID() == "node-3" {
				New[int](node, "jobs", Options{})
			}
		},
	}
	runAPI(t, config, func(l *apiLab) {
		defer close(resumed)
		for i := range 20 {
			request := httptest.NewRequest(http.MethodGet, fmt.Sprint("http://localhost/tables/jobs/keys?key=", i), nil)
			l.kit(1).Handler().ServeHTTP(httptest.NewRecorder(), request)
		}
		began := time.Now()
		l.Stop(1)
		if took := time.Since(began); took < time.Second || took >= 2*time.Second {
			l.T.Errorf("Stop took %v, want a little over a second", took)
		}
	})
}
