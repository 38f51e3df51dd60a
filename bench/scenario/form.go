package scenario

import (
	"context"
	"errors"
	"fmt"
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
	spec     cluster.Spec
	together bool
}

var formCommand = command.Command{
	Name:    "form",
	Summary: "time and CPU until a new cluster is balanced and in sync",
	Setup: func(flags command.Flags) command.Run {
		var o formOptions
		flags.IntVar(&o.spec.Nodes, "nodes", 5, "number of nodes")
		flags.IntVar(&o.spec.Partitions, "partitions", 64, "number of partitions")
		flags.BoolVar(&o.together, "together", false, "do not wait for the first node before starting the others")
		return o.measure
	},
}

func (o *formOptions) measure(ctx context.Context, env *command.Env) error {
	program, buildErr := cluster.Build(ctx, system.ServerSide.Programs[0])
	dir, dirErr := env.TempDir("form")
	if err := errors.Join(buildErr, dirErr); err != nil {
		return err
	}
	o.spec.Dir = dir
	c, err := cluster.New(ctx, program, o.spec)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()

	env.Logf("starting %d nodes", o.spec.Nodes)
	start := time.Now()
	if err := o.startNodes(ctx, c); err != nil {
		return err
	}
	if err := waitFormed(ctx, c); err != nil {
		return err
	}
	elapsed := time.Since(start)
	usage, err := cluster.ReadUsage(c.Nodes())
	if err != nil {
		return err
	}
	env.Report.Add(system.ServerSide.Name, report.Metric{Name: "formation", Unit: "s"}, elapsed.Seconds())
	env.Report.Add(system.ServerSide.Name, report.Metric{Name: "formation CPU", Unit: "s"}, usage.CPU.Seconds())
	return nil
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
		if len(doc.Cluster.Nodes) == len(nodes) && (cluster.Views{nodes[0]: &doc}).Settled() {
			break
		}
	}
	return c.Wait(ctx, "the cluster to form", func(v cluster.Views) bool { return len(v) == len(nodes) && v.Settled() })
}
