package node

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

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
