package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	clusterkit "github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/report"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// sustainedTargets lists how many times the sustained writes of a peer a table must reach without io_uring.
var sustainedTargets = []struct {
	peer    string
	callers int
	factor  float64
}{{"etcd-batched", 64, 1.3}, {"dragonboat", 64, 1.15}, {"etcd-batched", 512, 1}}

type writesOptions struct {
	systems      []cluster.System
	spec         cluster.Spec
	callers      []int
	keys, rounds int
	duration     time.Duration
}

var writesCommand = command.Command{
	Name:    "writes",
	Summary: "compare the sustained writes of several systems on many keys",
	Setup: func(flags command.Flags) command.Run {
		var o writesOptions
		flags.Systems(&o.systems, "table-no-uring")
		flags.Layout(&o.spec)
		command.List(flags, &o.callers, "callers", "64,512", "numbers of writes in flight",
			[]int{1, 8, 16, 32, 64, 128, 256, 512}, strconv.Itoa)
		flags.IntVar(&o.keys, "keys", 1_000_000, "number of keys")
		flags.IntVar(&o.rounds, "rounds", 3, "number of rounds; each round deploys every system again")
		flags.DurationVar(&o.duration, "duration", 30*time.Second, "length of each load")
		return o.run
	},
}

func writesMetric(callers int) string { return fmt.Sprintf("writes, %d in flight", callers) }

func (o *writesOptions) run(ctx context.Context, env *command.Env) error {
	for _, system := range slices.Repeat(o.systems, o.rounds) {
		if err := env.WithClient(ctx, system, o.spec, o.measure); err != nil {
			return err
		}
	}
	for _, target := range sustainedTargets {
		env.Report.AddAdvantage(clusterkit.TableNoUring.Name, target.peer, writesMetric(target.callers), target.factor)
	}
	return nil
}

func (o *writesOptions) measure(ctx context.Context, t *command.Trial) error {
	t.Logf("%s: writing %d keys", t.System.Name, o.keys)
	key := func(i int) string { return "key-" + strconv.Itoa(i) }
	if err := errors.Join(workload.Preload(ctx, t.Client, o.keys, compareValueSize, key), t.Settle(ctx)); err != nil {
		return err
	}
	for _, callers := range o.callers {
		if err := o.measureLoad(ctx, t, callers); err != nil {
			return err
		}
	}
	return nil
}

func (o *writesOptions) measureLoad(ctx context.Context, t *command.Trial, callers int) error {
	name := writesMetric(callers)
	t.Logf("%s: %s", t.System.Name, name)
	mix := workload.Mix{Writes: 1, ValueSize: compareValueSize}
	config := workload.Config{
		Workers: callers, Warmup: compareMargin, Keys: workload.Uniform("key-", o.keys), Seed: t.Seed,
	}
	running := workload.Start(ctx, config, mix.Func(t.Client))
	_ = cluster.Sleep(ctx, config.Warmup) // The next Sleep reports the cancellation.
	cpu, memory, err := cluster.MeasureCosts(t.Nodes(), func() error { return cluster.Sleep(ctx, o.duration) })
	result := running.Stop()
	if err := errors.Join(err, result.Err()); err != nil {
		return err
	}
	cores := report.Mean(cpu) * float64(len(cpu)) / 100
	t.AddGain(name, "ops/s", result.PerSecond())
	t.AddDuration(name+", p99", result.Percentile(99))
	t.AddDuration(name+", longest gap", result.LongestGap())
	t.AddCost(name+", CPU per write", "µs", 1e6*cores/result.PerSecond())
	t.AddCost(name+", memory per node", "MB", report.Mean(memory))
	return nil
}
