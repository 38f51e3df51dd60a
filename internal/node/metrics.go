package node

import (
	"context"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// CollectStores emits the metrics of all stores.
func (n *Node) CollectStores(out chan<- prometheus.Metric) {
	for _, store := range n.registeredStores() {
		if store.Collect != nil {
			// After a fault the scrape continues with the other stores.
			_ = n.callStore(store.Name, func() error {
				store.Collect(out)
				return nil
			})
		}
	}
}

// registerMetrics adds the node's metrics to Options.Registerer until the node terminates.
func (n *Node) registerMetrics() error {
	if n.config.Registerer == nil {
		return nil
	}
	unregister, err := n.handler.RegisterMetrics(n.config.Registerer)
	if err != nil {
		return fmt.Errorf("clusterkit: Options.Registerer: %w", err)
	}
	n.startTask("metrics", func(ctx context.Context) error {
		<-ctx.Done()
		unregister()
		return nil
	})
	return nil
}
