package scenario

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	clusterkit "github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/check"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/fault"
	"github.com/skshohagmiah/clusterkit/lab/report"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

const (
	compareKeys      = 1000
	compareValueSize = 100
	// compareMargin is how long a load runs before and after the period of interest.
	compareMargin = 500 * time.Millisecond
	// compareProbeRate is in writes per second. It sets the resolution of an outage to 4 ms.
	compareProbeRate = 250
)

// compareFault is a fault, with the name under which its healing is measured. If that is empty,
// the fault is healed immediately and both are measured together.
type compareFault struct {
	fault.Fault
	healing string
}

var compareFaults = []compareFault{{fault.Kill, "return"}, {fault.Pause, "resume"}, {fault.Restart, ""}}

// writeTargets lists how many times the durable writes of a peer a table must reach without io_uring.
var writeTargets = []struct {
	peer   string
	factor float64
}{{"etcd", 1.75}, {"etcd-leader", 1.75}, {"etcd-batched", 1.75}, {"dragonboat", 1.4}, {"dragonboat-tan", 1.4}}

type compareOptions struct {
	systems  []cluster.System
	faults   []compareFault
	spec     cluster.Spec
	check    string
	rounds   int
	duration time.Duration
}

var compareCommand = command.Command{
	Name:    "compare",
	Summary: "compare systems by throughput, write outages, lost writes, CPU and memory",
	Setup: func(flags command.Flags) command.Run {
		var o compareOptions
		flags.Systems(&o.systems, "table,server-side")
		flags.Layout(&o.spec)
		command.List(flags, &o.faults, "faults", "kill,pause,restart", "faults, or nothing",
			compareFaults, func(f compareFault) string { return f.Name })
		flags.AtLeast("faults", 0)
		flags.IntVar(&o.rounds, "rounds", 3, "number of rounds; each round deploys every system again")
		flags.DurationVar(&o.duration, "duration", 3*time.Second, "length of each load; 0 measures only the faults")
		flags.AtLeast("duration", 0)
		flags.StringVar(&o.check, "check", "", "fail if a ratio to the last system is worse than in this JSON `file`")
		return o.run
	},
}

func (o *compareOptions) run(ctx context.Context, env *command.Env) (err error) {
	var earlier *report.Report
	if o.check != "" {
		if earlier, err = report.Load(o.check); err != nil {
			return err
		}
	}
	for round := 1; round <= o.rounds; round++ {
		for _, system := range o.systems {
			err := env.WithClient(ctx, system, o.spec, o.measure)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			env.Report.Check(system.Name, fmt.Sprintf("round %d", round), err)
		}
	}
	for _, target := range writeTargets {
		env.Report.AddAdvantage(clusterkit.TableNoUring.Name, target.peer, "writes, 64 in flight", target.factor)
	}
	if earlier != nil {
		reference := o.systems[len(o.systems)-1].Name
		env.Report.Check("all", "no regression", report.Regressions(earlier, env.Report, reference))
	}
	return nil
}

func (o *compareOptions) measure(ctx context.Context, t *command.Trial) error {
	filling, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	fill := func() error { return workload.Fill(filling, t.Client, "key-", compareKeys, compareValueSize) }
	if err := errors.Join(cluster.Poll(filling, "the first writes", fill), t.Settle(filling)); err != nil {
		return err
	}
	if o.duration > 0 {
		if err := o.measureCosts(ctx, t); err != nil {
			return err
		}
	}
	for _, f := range o.faults {
		t.Logf("%s: fault %s", t.System.Name, f.Name)
		if err := measureOutage(ctx, t, f); err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	return nil
}

// measureCosts measures the healthy deployment, first idle and then under closed-loop loads.
func (o *compareOptions) measureCosts(ctx context.Context, t *command.Trial) error {
	wait := func() error { return cluster.Sleep(ctx, o.duration) }
	cpu, memory, err := cluster.MeasureCosts(t.Nodes(), wait)
	if err != nil {
		return err
	}
	t.AddCost("idle CPU per node", "% of a core", report.Mean(cpu))
	t.AddCost("idle memory per node", "MB", report.Mean(memory))
	for _, load := range []struct {
		operation string
		callers   int
	}{{"write", 1}, {"read", 1}, {"write", 64}, {"read", 64}} {
		name := fmt.Sprintf("%ss, %d in flight", load.operation, load.callers)
		t.Logf("%s: %s", t.System.Name, name)
		mix := workload.Mix{Reads: 1, Filled: true, ValueSize: compareValueSize}
		if load.operation == "write" {
			mix = workload.Mix{Writes: 1, ValueSize: compareValueSize}
		}
		config := workload.Config{
			Workers: load.callers, Warmup: compareMargin, Keys: workload.Uniform("key-", compareKeys), Seed: t.Seed,
		}
		running := workload.Start(ctx, config, mix.Func(t.Client))
		_ = cluster.Sleep(ctx, config.Warmup) // wait reports the cancellation
		cpu, memory, err := cluster.MeasureCosts(t.Nodes(), wait)
		result := running.Stop()
		if err := errors.Join(err, result.Err()); err != nil {
			return err
		}
		t.AddGain(name, "ops/s", result.PerSecond())
		if load.callers > 1 {
			cores := report.Mean(cpu) * float64(len(cpu)) / 100
			t.AddCost("CPU per "+load.operation, "µs", 1e6*cores/result.PerSecond())
			t.AddCost("memory per node under "+load.operation+"s", "MB", report.Mean(memory))
		}
	}
	return nil
}

// measureOutage injects a fault into one node while a client writes new keys that the node owns.
// It reports the longest time without an acknowledgement, and the acknowledged writes that are lost.
func measureOutage(ctx context.Context, t *command.Trial, f compareFault) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	owner, err := t.Owners(ctx)
	if err != nil {
		return err
	}
	victim := owner(f.Name)
	probe := startProbe(ctx, t.Client, f.Name, compareProbeRate, func(key string) bool { return owner(key) == victim })
	defer probe.stop()
	if err := probe.waitForWrites(ctx, compareMargin); err != nil {
		return err
	}
	injected := time.Now()
	heal, err := t.Inject(ctx, f.Fault, victim)
	if err == nil && f.healing != "" {
		err = probe.waitForWrites(ctx, compareMargin)
	}
	if err != nil {
		return err
	}
	healed := time.Now()
	if err := errors.Join(heal(ctx), t.Settle(ctx), probe.waitForWrites(ctx, compareMargin)); err != nil {
		return err
	}
	settled := time.Now()
	result := probe.stop()
	if f.healing == "" {
		t.AddCost("outage, "+f.Name, "ms", longestOutage(result, injected, settled))
	} else {
		t.AddCost("outage, "+f.Name, "ms", longestOutage(result, injected, healed))
		t.AddCost("outage, "+f.healing, "ms", longestOutage(result, healed, settled))
	}
	return probe.reportLosses(ctx, t, f.Name)
}

// probe is a light load of writes that shows when a system serves.
type probe struct {
	client       cluster.Client
	load         *workload.Load
	cancel       context.CancelFunc
	acknowledged check.Acknowledged
	// newWrite ends waitForWrites. A write loads it when it starts, and calls it when it is acknowledged.
	newWrite atomic.Pointer[context.CancelFunc]
}

// startProbe writes new keys that have the prefix and satisfy the condition. The rate is in writes per second.
// The caller must stop the probe.
func startProbe(
	ctx context.Context, client cluster.Client, prefix string, rate float64, condition func(key string) bool,
) *probe {
	const timeout = 5 * time.Second
	// There is a worker for every write that can be in flight, so a blocked write delays no other.
	config := workload.Config{Rate: rate, Timeout: timeout, Workers: int(rate * timeout.Seconds())}
	config.Keys = func(op *workload.Op) string {
		for attempt := 0; ; attempt++ {
			if key := fmt.Sprintf("%s-%d-%d", prefix, op.Sequence, attempt); condition(key) {
				return key
			}
		}
	}
	p := &probe{client: client}
	ctx, p.cancel = context.WithCancel(ctx)
	p.load = workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		notify := p.newWrite.Load()
		if err := client.Set(ctx, op.Key, op.Key); err != nil {
			return err
		}
		p.acknowledged.Add(op.Key, op.Key)
		if notify != nil {
			(*notify)()
		}
		return nil
	})
	return p
}

// stop cancels the writes in flight and returns all writes. It may be called more than once.
func (p *probe) stop() workload.Result {
	p.cancel()
	return p.load.Stop()
}

// waitForWrites waits until a write that starts from now on is acknowledged, and then for the margin.
func (p *probe) waitForWrites(ctx context.Context, margin time.Duration) error {
	waiting, notify := context.WithCancel(ctx)
	defer notify()
	p.newWrite.Store(&notify)
	<-waiting.Done()
	if ctx.Err() != nil {
		return errors.Join(errors.New("no write was acknowledged"), p.load.Result().Err())
	}
	return cluster.Sleep(ctx, margin)
}

// reportLosses reads all acknowledged writes of a stopped probe, and reports those that the fault has lost.
func (p *probe) reportLosses(ctx context.Context, t *command.Trial, faultName string) error {
	lost, err := p.acknowledged.Missing(ctx, p.client)
	if err != nil {
		return err
	}
	t.AddCost("lost, "+faultName, "writes", float64(len(lost)))
	if len(lost) > 0 && t.System.Linearizable {
		t.Check("no lost writes", fmt.Errorf("%s: %d writes were lost, such as %s", faultName, len(lost), lost[0]))
	}
	return nil
}

// longestOutage returns the longest part of a period without an acknowledgement, in milliseconds.
// An acknowledgement counts even if its write has started before the period.
func longestOutage(result workload.Result, from, to time.Time) float64 {
	result = result.Where(func(s workload.Sample) bool { return s.End().After(from) && s.End().Before(to) })
	result.From, result.To = from, to
	return result.LongestGap().Seconds() * 1000
}
