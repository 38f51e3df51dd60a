#!/usr/bin/env bash
# Software: go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp v0.73.0 with otel v1.48.0; Go 1.26.8.
# Expected: with a global tracer provider, otelhttp.Transport records a span for each request. If the context has a
#           sampled parent from another process, as after Extract, the span is its child.
# Observed: it records one span without a parent, and none with that parent. otelhttp takes the provider from the
#           parent span, and the provider of an extracted span discards everything.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and
# fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOTOOLCHAIN=go1.26.8

cat >go.mod <<'MOD'
module example.com/program

go 1.26.0

require (
	go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp v0.73.0
	go.opentelemetry.io/otel v1.48.0
	go.opentelemetry.io/otel/sdk v1.48.0
)
MOD
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func spansOfOneRequest(ctx context.Context, url string) int {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(trace.NewTracerProvider(trace.WithSpanProcessor(spans)))
	request, _ := http.NewRequestWithContext(ctx, "GET", url, nil)
	response, err := otelhttp.NewTransport(http.DefaultTransport).RoundTrip(request)
	if err != nil {
		panic(err)
	}
	response.Body.Close()
	return len(spans.Started())
}

func main() {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	extracted := propagation.TraceContext{}.Extract(context.Background(),
		propagation.MapCarrier{"traceparent": "00-11111111111111111111111111111111-2222222222222222-01"})
	fmt.Println("spans without a parent:", spansOfOneRequest(context.Background(), server.URL))
	fmt.Println("spans with a remote parent:", spansOfOneRequest(extracted, server.URL))
}
GO

want='spans without a parent: 1
spans with a remote parent: 0'
got=$(go run -mod=mod .)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
