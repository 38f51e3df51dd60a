package scenario

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/report"
)

var joinCommand = command.Command{
	Name:    "join",
	Summary: "time until the first node serves, and until a new node's replicas are in sync",
	Setup: func(flags command.Flags) command.Run {
		joins := flags.Int("joins", 5, "nodes that join, one after another")
		return func(ctx context.Context, env *command.Env) error { return measureJoins(ctx, env, *joins) }
	},
}

func measureJoins(ctx context.Context, env *command.Env, joins int) error {
	program, buildErr := cluster.Build(ctx, system.ServerSide.Programs[0])
	dir, dirErr := env.TempDir("join")
	if err := errors.Join(buildErr, dirErr); err != nil {
		return err
	}
	c, err := cluster.New(ctx, program, cluster.Spec{Dir: dir, Nodes: 1 + joins})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Duration(joins)*controlTimeout)
	defer cancel()
	metric := report.Metric{Name: "first node"}.AtMost(1000)
	for _, n := range c.Nodes() {
		env.Logf("starting %s", n.ID)
		start := time.Now()
		if err := n.Start(); err != nil {
			return err
		}
		err := c.Wait(ctx, n.ID+" to hold its share", func(v cluster.Views) bool {
			return v[n] != nil && v.Agree() && v.Replaced() && v.NoMoves() && v.All(cluster.Balanced)
		})
		if err != nil {
			return err
		}
		env.Report.AddDuration(system.ServerSide.Name, metric, time.Since(start))
		metric = report.Metric{Name: "join"}
	}
	addPercentile(env, "join", 99, 3000)
	return nil
}
