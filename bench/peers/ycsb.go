package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	clusterkit "github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/lab/fault"
	"github.com/skshohagmiah/clusterkit/lab/report"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// ycsbMix is one of the core workloads in table 2 of Cooper et al., "Benchmarking Cloud Serving Systems with
// YCSB" (SoCC 2010), or the later workload F. The numbers are proportions of the operations.
type ycsbMix struct {
	name                                        string
	distribution                                string
	read, update, insert, scan, readModifyWrite float64
	// target is how many times the throughput of etcd a table must reach without io_uring, or 0.
	target float64
}

// The files in go-ycsb's directory workloads differ from these definitions; see findings/ycsb-workload-files.sh.
var ycsbMixes = []ycsbMix{
	{name: "A", distribution: "zipfian", read: 0.5, update: 0.5, target: 2},
	{name: "B", distribution: "zipfian", read: 0.95, update: 0.05, target: 2},
	{name: "C", distribution: "zipfian", read: 1},
	{name: "D", distribution: "latest", read: 0.95, insert: 0.05},
	{name: "E", distribution: "zipfian", scan: 0.95, insert: 0.05, target: 2},
	{name: "F", distribution: "zipfian", read: 0.5, readModifyWrite: 0.5, target: 2},
}

const (
	// ycsbWarmup precedes the closed loop, and is not measured.
	ycsbWarmup = 500 * time.Millisecond
	// openLoopWorkers limits the operations in flight in the open loop.
	openLoopWorkers = 1024
)

type ycsbOptions struct {
	command.Rounds
	mixes               []ycsbMix
	records, workers    int
	uniform             bool
	rate, scanRate      float64
	duration, roundTrip time.Duration

	// latencies pools the open-loop samples of all rounds, in milliseconds. Its metrics are the names of the mixes.
	latencies report.Report
}

var ycsbCommand = command.Command{
	Name:    "ycsb",
	Summary: "run the YCSB workloads A to F: throughput in a closed loop, and latency in an open loop",
	Setup: func(flags command.Flags) command.Run {
		var o ycsbOptions
		flags.Rounds(&o.Rounds, "table-no-uring,table,etcd-leader,etcd-batched,redis", 3)
		command.List(flags, &o.mixes, "workloads", "A,B,C,F,D,E", "workloads, in the order in which they run",
			ycsbMixes, func(m ycsbMix) string { return m.name })
		flags.IntVar(&o.records, "records", 100_000, "number of records, each with ten fields of 100 bytes")
		flags.AtLeast("records", 10)
		flags.BoolVar(&o.uniform, "uniform", false, "choose all records equally often, so that a cache helps least")
		flags.IntVar(&o.workers, "workers", 64, "operations in flight in the closed loop")
		flags.Float64Var(&o.rate, "rate", 2000, "operations per second in the open loop")
		flags.Float64Var(&o.scanRate, "scan-rate", 100, "operations per second in the open loop of workload E")
		flags.DurationVar(&o.duration, "duration", 10*time.Second, "length of each loop")
		flags.DurationVar(&o.roundTrip, "round-trip", 0, "added round-trip time between nodes; needs root")
		return o.run
	},
}

func (o *ycsbOptions) run(ctx context.Context, env *command.Env) (err error) {
	if o.roundTrip > 0 {
		if o.Spec.Network, err = env.Network(ctx, o.Programs()...); err != nil {
			return err
		}
	}
	if err := o.Rounds.Run(ctx, env, o.measure); err != nil {
		return err
	}
	for _, series := range o.latencies.Series {
		for _, percent := range []float64{50, 99, 99.9} {
			metric := report.Metric{Name: fmt.Sprintf("%s: latency p%v", series.Name, percent), Unit: "ms"}
			env.Report.Add(series.System, metric, series.Percentile(percent))
		}
	}
	if o.roundTrip == 0 && !o.uniform {
		o.addTargets(env.Report)
	}
	return nil
}

func (o *ycsbOptions) addTargets(results *report.Report) {
	for _, mix := range o.mixes {
		if mix.target == 0 {
			continue
		}
		for _, peer := range etcdSystems {
			results.AddAdvantage(clusterkit.TableNoUring.Name, peer.Name, mix.name+": throughput", mix.target)
		}
	}
}

func (o *ycsbOptions) measure(ctx context.Context, t *command.Trial) error {
	t.Logf("loading %d records", o.records)
	db := newYCSBStore(t.Client)
	hasScans := slices.ContainsFunc(o.mixes, func(m ycsbMix) bool { return m.scan > 0 })
	if err := errors.Join(db.load(ctx, o.records, hasScans), t.Settle(ctx)); err != nil {
		return err
	}
	if o.roundTrip > 0 {
		// The links of the client have no delay. The others disappear with the nodes, so they need no healing.
		fault.SetLinks(t.Nodes(), t.Nodes(), network.Link{Delay: o.roundTrip / 2})
	}
	for _, mix := range o.mixes {
		if o.uniform {
			mix.distribution = "uniform"
		}
		if err := o.measureMix(ctx, t, db, mix); err != nil {
			return fmt.Errorf("workload %s: %w", mix.name, err)
		}
	}
	return nil
}

func (o *ycsbOptions) measureMix(ctx context.Context, t *command.Trial, db *ycsbStore, mix ycsbMix) error {
	operation, err := db.operation(mix, max(o.workers, openLoopWorkers))
	if err != nil {
		return err
	}
	config := workload.Config{Workers: o.workers, Warmup: ycsbWarmup, Duration: o.duration}
	closed := workload.Run(ctx, config, operation)
	t.Logf("%s: workload %s: %.0f ops/s", t.System.Name, mix.name, closed.PerSecond())
	config = workload.Config{Workers: openLoopWorkers, Rate: o.rate, Warmup: ycsbWarmup / 5, Duration: o.duration}
	if mix.scan > 0 {
		config.Rate = o.scanRate
	}
	open := workload.Run(ctx, config, operation)
	if err := cmp.Or(closed.Err(), open.Err()); err != nil {
		return err
	}
	t.AddGain(mix.name+": throughput", "ops/s", closed.PerSecond())
	if closed.PerSecond() < config.Rate {
		t.Report.Note("%s cannot sustain the open loop of workload %s, so its latency depends on -duration.",
			t.System.Name, mix.name)
	}
	for _, sample := range open.Samples {
		o.latencies.AddDuration(t.System.Name, report.Metric{Name: mix.name}, sample.Latency)
	}
	return nil
}
