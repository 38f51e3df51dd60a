package replica_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// A node adds its metrics to the application's registry, and its spans to the application's traces.
func Example_metricsAndTracing() {
	registry := prometheus.NewRegistry()
	spans := tracetest.NewInMemoryExporter()
	dir, err := os.MkdirTemp("", "replica-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Storage: clusterkit.StorageVolatile,
		Logger:         slog.New(slog.DiscardHandler),
		Registerer:     registry,
		TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans)), // Use WithBatcher in production.
	})
	exitOnError(err)
	carts := replica.New[string](node, "carts", replica.Options{})
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()

	exitOnError(carts.Set(context.Background(), "ann", "tea"))

	ended := spans.GetSpans()
	for _, span := range ended[len(ended)-3:] {
		fmt.Println("span:", span.Name)
	}
	families, err := registry.Gather()
	exitOnError(err)
	for _, family := range families {
		if family.GetName() == "clusterkit_table_requests_total" {
			fmt.Println("metric:", family.GetName())
		}
	}
	// Output:
	// span: commit
	// span: set carts
	// span: Set carts
	// metric: clusterkit_table_requests_total
}
