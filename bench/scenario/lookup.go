package scenario

import (
	"context"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	lookupMetric    = "GetPartition and IsPrimary"
	cachedGetMetric = "cached Get on the primary"
)

var lookupCommand = command.Command{
	Name:    "lookup",
	Summary: "time a partition lookup and a cached read inside a node",
	Setup: func(flags command.Flags) command.Run {
		runs := flags.Int("runs", 5, "number of measurements")
		measure := func(ctx context.Context, t *command.Trial) error {
			for range *runs {
				costs, err := system.TimeLookups(ctx, t.Nodes()[0])
				if err != nil {
					return err
				}
				t.AddCost(lookupMetric, "ns", costs.Lookup)
				t.AddCost(cachedGetMetric, "ns", costs.CachedGet)
			}
			return nil
		}
		return func(ctx context.Context, env *command.Env) error {
			return env.With(ctx, system.Table, cluster.Spec{Nodes: 3, Partitions: 16}, measure)
		}
	},
}
