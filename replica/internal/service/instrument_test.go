package service

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// startLoneNode starts a volatile node in real time. Its table has the key "key".
func startLoneNode(tb testing.TB) (*Service, *rawtable.Table) {
	tb.Helper()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "10.0.0.1:8080", DataDir: tb.TempDir(), Storage: clusterkit.StorageVolatile,
		Config:  &clusterkit.Config{ReplicationFactor: 1},
		Network: simnet.New(1).Host("10.0.0.1"), Logger: slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{Insecure: true},
	})
	if err != nil {
		tb.Fatal(err)
	}
	s, attachErr := Attach(attach.Of(node))
	format, err := codec.For[[]byte](nil)
	if err := errors.Join(attachErr, err); err != nil {
		tb.Fatal(err)
	}
	blobs := Declaration{Table: topology.Table{Name: "blobs", Format: format.Format()}}
	if err := errors.Join(s.DeclareTable(blobs), node.Start()); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = node.Stop() })
	table := s.DB().LocalTable("blobs", time.Minute)
	encode := func() ([]byte, error) { return []byte("value"), nil }
	if err := table.Set(tb.Context(), "key", rawtable.WriteOptions{}, encode); err != nil {
		tb.Fatal(err)
	}
	return s, table
}

// instrumentation returns functions that run all the tracing code and all the metrics code of one Get.
func instrumentation(ctx context.Context, s *Service, table *rawtable.Table) (tracing, metrics func()) {
	in := s.newLocalIncoming(&protocol.Request{
		Op: protocol.OpGet, Keys: []protocol.Key{table.Key("key")}, PartitionCount: len(s.node.Topology().Partitions),
	})
	tracing = func() {
		var err error
		ctx, span := s.router.Tracer().StartCall(ctx, "Get", table.Name())
		defer span.End(&err)
		s.router.Tracer().Inject(ctx, &in.Request)
		s.startSpan(in, trace.SpanKindServer)
		in.endSpan()
	}
	metrics = func() {
		s.startMeasurement(in)
		in.finishMeasurement()
	}
	return tracing, metrics
}

func TestInstrumentation_DoesNotAllocate(t *testing.T) {
	s, table := startLoneNode(t)
	tracing, metrics := instrumentation(t.Context(), s, table)
	// The result is rounded down, so the many runs hide the allocations of the node's other goroutines.
	if allocations := testing.AllocsPerRun(200_000, func() { tracing(); metrics() }); allocations != 0 {
		t.Errorf("metrics and disabled tracing allocate %v times per request, want 0", allocations)
	}
}

// BenchmarkInstrumentation compares the metrics and the disabled tracing of a request with the cheapest whole call:
// a cached Get on the primary. It times the parts separately, because noise exceeds 2 % of the whole.
// It compares the fastest batch of each part, which other processes have not interrupted.
func BenchmarkInstrumentation(b *testing.B) {
	ctx := b.Context()
	s, table := startLoneNode(b)
	tracing, metrics := instrumentation(ctx, s, table)
	get := func() {
		err := table.Get(ctx, "key", rawtable.ReadOptions{}, func(protocol.Record) error { return nil })
		if err != nil {
			b.Fatal(err)
		}
	}
	const batch = 100
	tracingTime, metricsTime, getTime := time.Hour, time.Hour, time.Hour
	timeBatch := func(f func()) time.Duration {
		started := time.Now()
		for range batch {
			f()
		}
		return time.Since(started)
	}
	for b.Loop() {
		tracingTime = min(tracingTime, timeBatch(tracing))
		metricsTime = min(metricsTime, timeBatch(metrics))
		getTime = min(getTime, timeBatch(get))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(getTime)/batch, "ns/get")
	b.ReportMetric(100*float64(tracingTime)/float64(getTime), "%tracing-off")
	b.ReportMetric(100*float64(metricsTime)/float64(getTime), "%metrics")
}

func TestGet_DoesNotAllocateForACachedKey(t *testing.T) {
	_, table := startLoneNode(t)
	ctx := t.Context()
	for _, maxAge := range []time.Duration{0, time.Hour} {
		options := rawtable.ReadOptions{MaxAge: maxAge}
		get := func() {
			err := table.Get(ctx, "key", options, func(protocol.Record) error { return nil })
			if err != nil {
				t.Fatal(err)
			}
		}
		if allocations := testing.AllocsPerRun(100_000, get); allocations != 0 {
			t.Errorf("with a MaxAge of %v, a read allocates %v times before it decodes, want 0", maxAge, allocations)
		}
	}
}
