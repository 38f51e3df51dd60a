package http

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// RegisterMetrics adds the metrics of GET /metrics to another registry. The caller calls unregister to remove them.
// RegisterMetrics fails if the registry has the metrics of another handler with the same labels.
func (h *Handler) RegisterMetrics(r prometheus.Registerer) (unregister func(), err error) {
	node := &nodeCollector{}
	node.handler.Store(h)
	var registered []prometheus.Collector
	unregister = func() {
		node.handler.Store(nil)
		for _, collector := range registered {
			r.Unregister(collector)
		}
	}
	// The registry detects a second node by the first two collectors.
	for _, collector := range []prometheus.Collector{h.metrics.requests, h.metrics.duration, node} {
		if err := r.Register(collector); err != nil {
			unregister()
			if _, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
				err = fmt.Errorf("the registry has the metrics of another node: give each node its own value of a "+
					"label such as clusterkit_node with prometheus.WrapRegistererWith: %w", err)
			}
			return nil, err
		}
		registered = append(registered, collector)
	}
	return unregister, nil
}

// nodeCollector emits the metrics that are read from the node. Their set depends on the node's state, so it is
// an unchecked collector. A registry cannot remove such a collector, so it emits nothing once handler is nil.
type nodeCollector struct{ handler atomic.Pointer[Handler] }

// Describe implements prometheus.Collector.
func (*nodeCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *nodeCollector) Collect(out chan<- prometheus.Metric) {
	if h := c.handler.Load(); h != nil {
		h.collect(out)
	}
}
