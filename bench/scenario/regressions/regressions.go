// Package regressions checks that ClusterKit does not become slower relative to its peers. Each check compares two
// systems within one run, because absolute figures depend far more on the machine.
//
// The ratios still depend on the disk, the cores and other busy programs, so confirm a failure on an idle machine with
// -baseline. The outage is the most sensitive, because etcd mostly waits for a timer, which a slower machine does not
// lengthen.
package regressions

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// Check limits how far the advantage of a system over a peer may fall; see report.Report.Advantage.
type Check struct {
	// Title names the check in bench/results/README.md, and Step is the step of report.sh that has its figures.
	Title, Step          string
	System, Peer, Metric string
	// Minimum is the smallest advantage that passes.
	Minimum float64
}

// Checks lists all checks. Set a minimum to about two thirds of the measured advantage, because two runs of the same
// code can differ by a third. The minimums do not follow the published results, so small losses add up until a check
// fails. Raise one after an improvement.
var Checks = []Check{
	{"outage, leader killed", "failover", "table", "etcd-fastest", "outage, kill-leader", 1.1},
	{"state machine", "machine-map", "statemachine", "dragonboat", "overwrite, 64 callers: throughput", 0.55},
	{"YCSB A", "ycsb", "table", "etcd-batched", "ycsb-a, 64 callers: throughput", 0.8},
	{"YCSB B", "ycsb", "table", "etcd-batched", "ycsb-b, 64 callers: throughput", 1.15},
	{"YCSB E", "ycsb", "table", "etcd-batched", "ycsb-e, 64 callers: throughput", 2.7},
	{"YCSB F", "ycsb", "table", "etcd-batched", "ycsb-f, 64 callers: throughput", 0.9},
}

// measurements are the command lines that yield the figures for Checks.
var measurements = []string{
	"failover -system table,etcd-fastest -kinds kill-leader -keys 100000 -trials 5",
	"run -system statemachine,dragonboat -workload overwrite -duration 6s",
	"run -system table,etcd-batched -workload ycsb-a,ycsb-b,ycsb-f,ycsb-e -duration 3s",
}

// Command measures the systems of all Checks, and fails unless each check passes. The nightly build runs it.
var Command = command.Command{
	Name:    "regressions",
	Summary: "fail if ClusterKit has become slower relative to etcd or dragonboat; needs make bench-peers",
	Setup: func(flags command.Flags) command.Run {
		rounds := flags.Int("rounds", 3, "number of rounds; the checks compare the medians")
		return func(ctx context.Context, env *command.Env) error {
			for _, line := range measurements {
				if err := env.Invoke(ctx, fmt.Sprint(line, " -rounds ", *rounds)); err != nil {
					return fmt.Errorf("bench %s: %w", line, err)
				}
			}
			for _, c := range Checks {
				env.Report.AddAdvantage(c.System, c.Peer, c.Metric, c.Minimum)
				env.Report.Check(c.System, c.Title+": no regression", c.Verify(env.Report))
			}
			return nil
		}
	},
}

// Verify returns an error if the advantage in a run is below the minimum, or if the run has not measured it.
func (c Check) Verify(run *report.Report) error {
	advantage, ok := run.Advantage(c.System, c.Peer, c.Metric)
	if !ok {
		return fmt.Errorf("the run lacks %q: measure it for both %s and %s", c.Metric, c.System, c.Peer)
	}
	if advantage < c.Minimum {
		return fmt.Errorf("the advantage over %s is %.3g, below the minimum of %v: find the cause with -baseline",
			c.Peer, advantage, c.Minimum)
	}
	return nil
}
