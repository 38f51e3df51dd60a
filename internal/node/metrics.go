package node

import (
	"context"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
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
	var unregister func()
	err := guard.Isolate(func() (err error) {
		unregister, err = n.handler.RegisterMetrics(n.config.Registerer)
		return err
	})
	if err != nil {
		return fmt.Errorf("clusterkit: Options.Registerer: %w", guard.WithStack(err))
	}
	n.startTask("metrics", func(ctx context.Context) error {
		<-ctx.Done()
		if err := guard.Run(unregister); err != nil {
			n.logger.Error("Options.Registerer panicked", "error", guard.WithStack(err))
		}
		return nil
	})
	return nil
}
