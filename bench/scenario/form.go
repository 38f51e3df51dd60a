package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/report"
)

// formPollInterval is long, because every poll of a changing topology takes CPU time from the nodes.
const formPollInterval = 50 * time.Millisecond

type formOptions struct {
	spec          cluster.Spec
	joins, rounds int
	together      bool
}

var formCommand = command.Command{
	Name:    "form",
	Summary: "time until a new cluster is balanced and in sync, and until a joining node holds its share",
	Setup: func(flags command.Flags) command.Run {
		var o formOptions
		flags.IntVar(&o.spec.Nodes, "nodes", 5, "initial number of nodes")
		flags.IntVar(&o.spec.Partitions, "partitions", 64, "number of partitions")
		flags.IntVar(&o.joins, "joins", 2, "nodes that join afterwards, one after another")
		flags.AtLeast("joins", 0)
		flags.IntVar(&o.rounds, "rounds", 1, "number of clusters")
		flags.BoolVar(&o.together, "together", false, "do not wait for the first node before starting the others")
		return o.run
	},
}

func (o *formOptions) run(ctx context.Context, env *command.Env) error {
	for range o.rounds {
		if err := o.measure(ctx, env); err != nil {
			return err
		}
	}
	if o.joins > 0 {
		env.Report.AddPercentile(system.Table.Name, "join", 99, 3)
	}
	return nil
}

func (o *formOptions) measure(ctx context.Context, env *command.Env) error {
	program, programErr := os.Executable()
	dir, dirErr := env.TempDir("form")
	if err := errors.Join(programErr, dirErr); err != nil {
		return err
	}
	o.spec.Dir = dir
	o.spec.Env = map[string]string{cluster.ServeVariable: system.Table.Name}
	c, err := cluster.New(ctx, program, o.spec)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout+time.Duration(o.joins)*controlTimeout)
	defer cancel()

	start := time.Now()
	if err := o.startNodes(ctx, c); err != nil {
		return err
	}
	if err := waitFormed(ctx, c); err != nil {
		return err
	}
	formation := report.Metric{Name: "formation", Unit: "s"}
	if o.spec.Nodes == 1 {
		formation = formation.AtMost(1)
	}
	env.Report.Add(system.Table.Name, formation, time.Since(start).Seconds())
	env.Logf("%d nodes formed a cluster in %.2f s", o.spec.Nodes, time.Since(start).Seconds())
	if usage, err := cluster.ReadUsage(c.Nodes()); err == nil { // Only Linux has the figure.
		env.Report.Add(system.Table.Name, report.Metric{Name: "formation CPU", Unit: "s"}, usage.CPU.Seconds())
	}
	for range o.joins {
		start := time.Now()
		n, err := c.StartNode(ctx)
		if err == nil {
			err = c.Wait(ctx, n.ID+" to hold its share", func(v cluster.Views) bool { return isFormed(c, v) })
		}
		if err != nil {
			return err
		}
		env.Report.Add(system.Table.Name, report.Metric{Name: "join", Unit: "s"}, time.Since(start).Seconds())
	}
	return nil
}

// isFormed reports whether the views include all nodes, and every node holds its share of the replicas.
func isFormed(c *cluster.Cluster, v cluster.Views) bool {
	return len(v) == len(c.Nodes()) && isPlaced(c, v)
}

// isPlaced is like Views.Settled, but also accepts a cluster that has fewer nodes than replicas.
func isPlaced(c *cluster.Cluster, v cluster.Views) bool {
	if len(c.Nodes()) >= c.Spec.Replicas {
		return v.Settled()
	}
	return v.Agree() && v.Replaced() && v.NoMoves() && v.All(cluster.Balanced)
}

func (o *formOptions) startNodes(ctx context.Context, c *cluster.Cluster) error {
	for i, n := range c.Nodes() {
		if err := n.Start(); err != nil {
			return err
		}
		if i > 0 || o.together {
			continue
		}
		if err := n.WaitMember(ctx); err != nil {
			return err
		}
	}
	return nil
}

// waitFormed waits until all nodes agree on a settled topology. It polls only the first node until
// that one has such a topology.
func waitFormed(ctx context.Context, c *cluster.Cluster) error {
	nodes := c.Nodes()
	for cluster.Sleep(ctx, formPollInterval) == nil {
		if running := len(c.Running()); running < len(nodes) {
			return fmt.Errorf("%d nodes have exited: see their logs", len(nodes)-running)
		}
		var doc api.Document
		if nodes[0].Get(ctx, "/cluster", &doc) != nil {
			continue
		}
		if len(doc.Cluster.Nodes) == len(nodes) && isPlaced(c, cluster.Views{nodes[0]: &doc}) {
			break
		}
	}
	return c.Wait(ctx, "the cluster to form", func(v cluster.Views) bool { return isFormed(c, v) })
}
