package scenario

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// The name of a metric of scans starts with the place of the caller.
const (
	scanInNode   = "scan on the primary: "
	scanInClient = "scan by a client: "

	scanSpeedupMetric     = "all 50,000 / latest 50"
	scanPagesMetric       = "latest 50 / first 50"
	scanWrittenPageMetric = "latest 50 / first 50, during writes"
)

var scanCommand = command.Command{
	Name:    "scan",
	Summary: "compare the latest 50 of 50,000 rows of a hash tag with the first 50, and with all rows",
	Setup: func(flags command.Flags) command.Run {
		runs := flags.Int("runs", 5, "number of measurements")
		measure := func(ctx context.Context, t *command.Trial) error {
			for run := range *runs {
				inNode, err := system.TimeScansInNode(ctx, t.Nodes()[0], run)
				if err != nil {
					return err
				}
				inClient, err := system.TimeScansInClient(ctx, t.Client, run)
				if err != nil {
					return err
				}
				reportScans(t, scanInNode, inNode)
				reportScans(t, scanInClient, inClient)
			}
			return nil
		}
		return func(ctx context.Context, env *command.Env) error {
			return env.WithClient(ctx, system.Table, cluster.Spec{Nodes: 3, Partitions: 16}, measure)
		}
	},
}

func reportScans(t *command.Trial, place string, costs system.ScanCosts) {
	const minSpeedup, maxSlowdown = 100, 2
	ratio := func(a, b time.Duration) float64 { return float64(a) / float64(b) }
	t.AddDuration(place+"all 50,000", costs.All)
	t.AddCost(place+"first 50", "µs", ratio(costs.Quiet.First, time.Microsecond))
	t.AddCost(place+"latest 50", "µs", ratio(costs.Quiet.Latest, time.Microsecond))
	speedup := report.Metric{Name: place + scanSpeedupMetric, Unit: "×"}.AtLeast(minSpeedup)
	t.Report.Add(t.System.Name, speedup, ratio(costs.All, costs.Quiet.Latest))
	t.AddLimited(place+scanPagesMetric, "×", maxSlowdown, ratio(costs.Quiet.Latest, costs.Quiet.First))
	t.AddLimited(place+scanWrittenPageMetric, "×", maxSlowdown, ratio(costs.Written.Latest, costs.Written.First))
}
