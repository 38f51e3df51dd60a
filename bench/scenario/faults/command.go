// Package faults implements the subcommands faults and soak. They inject faults into a cluster of
// examples/tableserver on emulated hosts, and check the guarantees that bench/README.md describes.
//
// To add a scenario, add an entry to a table in scenarios.go.
package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
)

// Command runs fault scenarios.
var Command = command.Command{
	Name:    "faults",
	Summary: "inject process, network and disk faults, and check the guarantees (needs root)",
	Setup: func(flags command.Flags) command.Run {
		everything := flags.Bool("all", false, "run every scenario instead of the quick selection")
		var only []scenario
		command.List(flags, &only, "only", "", "scenarios to run", all(), func(s scenario) string { return s.name })
		list := flags.Bool("list", false, "list the scenarios and exit; * marks the quick selection")
		rounds := flags.Int("rounds", 1, "number of times to run each scenario")
		lease := flags.Duration("lease", 0, "Failover.MinLease of the nodes; 0 is the library's default")
		return func(ctx context.Context, env *command.Env) error {
			if *list {
				printScenarios()
				return nil
			}
			return withRunner(ctx, env, func(r *runner) error {
				r.nodeEnv = system.LeaseEnv(*lease)
				return r.runAll(ctx, slices.Repeat(selectScenarios(only, *everything), *rounds))
			})
		}
	},
}

func printScenarios() {
	for _, s := range all() {
		mark := " "
		if s.quick {
			mark = "*"
		}
		fmt.Printf("%s %-20s %s\n", mark, s.name, s.summary)
	}
}

func selectScenarios(only []scenario, everything bool) []scenario {
	if len(only) > 0 {
		return only
	}
	return slices.DeleteFunc(all(), func(s scenario) bool { return !everything && !s.quick })
}

// withRunner calls run with a runner on emulated hosts.
// If this machine cannot emulate hosts, it only adds a note to the report.
func withRunner(ctx context.Context, env *command.Env, run func(*runner) error) error {
	hosts, err := env.Network(ctx, append([]string{cluster.CLIProgram}, system.TableServerHTTP.Programs...)...)
	if errors.Is(err, command.ErrNoNetwork) {
		env.Report.Note("SKIPPED, no fault was injected: %v", err)
		return nil
	}
	if err != nil {
		return err
	}
	r := &runner{env: env, network: hosts}
	return errors.Join(run(r), r.closeCluster(false))
}

func (r *runner) runAll(ctx context.Context, scenarios []scenario) error {
	for _, s := range scenarios {
		if err := (fault.Fault{Tool: s.tool}).Available(); err != nil {
			r.env.Report.Note("SKIPPED %s: %v", s.name, err)
			continue
		}
		result, err := r.run(ctx, s)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		if s.caughtBy == "" {
			r.env.Report.Merge(result.metrics)
			r.env.Report.Check(s.name, "all checks", result.failure)
		} else {
			r.env.Report.Check(s.name, "caught by "+s.caughtBy, result.failure)
		}
	}
	return nil
}
