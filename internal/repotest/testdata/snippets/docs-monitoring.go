// This file declares the names that the snippets of docs/monitoring.md use without introducing them.
package snippets

import (
	"log/slog"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck       *clusterkit.ClusterKit
	exporter sdktrace.SpanExporter
	options  clusterkit.Options
)
