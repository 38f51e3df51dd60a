package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// stabilityLoad is a load that can delay the heartbeats of a healthy node.
type stabilityLoad struct {
	name    string
	callers int
	fault   fault.Fault
}

var stabilityLoads = []stabilityLoad{
	{"64 callers", 64, fault.None},
	{"512 callers", 512, fault.None},
	{"busy CPU", 64, fault.CPULoad},
}

type stabilityOptions struct {
	command.Rounds
	idle, duration time.Duration
}

// stabilityCommand measures the two costs of detecting failures sooner. No node fails, so every failover is false.
var stabilityCommand = command.Command{
	Name:    "stability",
	Summary: "the cost of a short lease or election timeout: idle CPU, and failovers of healthy nodes under load",
	Setup: func(flags command.Flags) command.Run {
		var o stabilityOptions
		flags.Rounds(&o.Rounds, "table,table-lease-50ms,table-lease-20ms")
		flags.DurationVar(&o.idle, "idle", 5*time.Second, "length of the idle measurement")
		flags.DurationVar(&o.duration, "duration", 10*time.Second, "length of each load")
		return func(ctx context.Context, env *command.Env) error { return o.Run(ctx, env, o.measure) }
	},
}

func (o *stabilityOptions) measure(ctx context.Context, t *command.Trial) error {
	counter, ok := t.Deployment.(cluster.FailoverCounter)
	if !ok {
		return fmt.Errorf("%s does not count its failovers: choose a table or etcd", t.System.Name)
	}
	// The idle measurement comes first, because a load can lengthen the lease, and a longer lease costs less.
	if err := errors.Join(t.Settle(ctx), cluster.Sleep(ctx, quietPeriod)); err != nil {
		return err
	}
	costs, err := cluster.MeasureCosts(t.Nodes(), func() error { return cluster.Sleep(ctx, o.idle) })
	if err != nil {
		return err
	}
	t.AddCost("idle CPU", "% of a core", costs.CPU...)
	for _, l := range stabilityLoads {
		before, beforeErr := counter.CountFailovers(ctx)
		summary, loadErr := l.run(ctx, t, o.duration)
		after, afterErr := counter.CountFailovers(ctx)
		if err := errors.Join(beforeErr, loadErr, afterErr); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		t.Logf("%s: %s: %d false failovers", t.System.Name, l.name, after-before)
		t.AddCost(l.name+": false failovers", "failovers", float64(after-before))
		t.AddDuration(l.name+": slowest", summary.Max)
		t.AddCost(l.name+": failed", "ops", float64(summary.Failed))
	}
	return nil
}

// run writes values of 100 bytes in a closed loop.
func (l stabilityLoad) run(ctx context.Context, t *command.Trial, duration time.Duration) (workload.Summary, error) {
	heal, err := t.Inject(ctx, l.fault, t.Nodes()[0])
	if err != nil {
		return workload.Summary{}, err
	}
	config := workload.Config{Workers: l.callers, Duration: duration, Seed: t.Seed}
	summary := workload.Run(ctx, config, func(ctx context.Context, op *workload.Op) error {
		return t.Client.Set(ctx, op.Key, workload.Value(op.Sequence, 100))
	}).Summary()
	if summary.PerSecond == 0 {
		err = fmt.Errorf("no write succeeded: %s", summary.Error)
	}
	return summary, errors.Join(err, heal(ctx))
}
