package scenario

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var idleCommand = controlCommand("idle", "CPU, memory and goroutines of idle nodes",
	func(flags command.Flags) *time.Duration {
		return flags.Duration("duration", time.Minute, "length of the run")
	},
	measureIdle)

func measureIdle(ctx context.Context, t *command.Trial, duration time.Duration) error {
	c := t.Cluster
	const scrapeInterval = 15 * time.Second // a typical Prometheus configuration
	ctx, cancel := context.WithTimeout(ctx, duration+controlTimeout)
	defer cancel()
	leader, leaderErr := c.Leader(ctx)
	c.CloseIdleConnections()
	if err := errors.Join(leaderErr, cluster.Sleep(ctx, quietPeriod)); err != nil {
		return err
	}
	t.Logf("measuring for %v", duration)
	nodes := append(c.Running(leader), leader)
	goroutines := make([]float64, len(nodes))
	cpu, memory, err := cluster.MeasureCosts(nodes, func() (err error) {
		for left := duration; left > 0; left -= scrapeInterval {
			_ = cluster.Sleep(ctx, min(left, scrapeInterval)) // the scrape reports cancellation
			for i, n := range nodes {
				if goroutines[i], err = n.Goroutines(ctx); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	followers := len(cpu) - 1
	t.AddLimited("idle CPU, leader", "% of a core", 1, cpu[followers])
	t.AddLimited("idle CPU, busiest follower", "% of a core", 0.6, slices.Max(cpu[:followers]))
	t.AddLimited("idle memory, largest node", "MB", 40, slices.Max(memory))
	t.AddLimited("idle goroutines, largest node", "", 80, slices.Max(goroutines))
	return nil
}
