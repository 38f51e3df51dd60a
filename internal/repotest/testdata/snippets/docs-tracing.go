// This file declares the names that the snippets of docs/tracing.md use without introducing them.
package snippets

import (
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
)

var (
	exporter sdktrace.SpanExporter
	options  clusterkit.Options
	seeds    []string
)
