package http

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestRegisterMetrics_RefusesASecondNodeUntilTheFirstIsRemoved(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewPedanticRegistry()
	first, second := newTestHandler(newFakeNode()), newTestHandler(newFakeNode())
	wantMetrics := func(want bool) {
		t.Helper()
		if families, err := registry.Gather(); err != nil || (len(families) > 0) != want {
			t.Fatalf("Gather = %d families, %v; want some: %t", len(families), err, want)
		}
	}
	unregister, err := first.RegisterMetrics(registry)
	if err != nil {
		t.Fatal(err)
	}
	get(first, "/cluster")
	if _, err := second.RegisterMetrics(registry); err == nil {
		t.Error("the registry has accepted a second node")
	}
	wantMetrics(true)
	unregister()
	wantMetrics(false)
	if _, err := second.RegisterMetrics(registry); err != nil {
		t.Fatal(err)
	}
	wantMetrics(true)
}
