package scenario

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// load is one measurement of the subcommand run. Its name starts the names of its metrics.
type load struct {
	*runOptions
	name string
	kind workload.Kind
	plan workload.Plan
}

// measure runs the load without a fault, and reports what it costs the nodes.
func (l load) measure(ctx context.Context, t *command.Trial) (summary workload.Summary, err error) {
	if l.plan.Rate == 0 { // An open loop above the capacity would spend its time on the backlog of a warm-up.
		l.plan.Warmup = loadWarmup
	}
	l.plan.Duration = l.duration
	config, operation, err := l.kind.Prepare(l.plan, t.Client)
	if err != nil {
		return summary, err
	}
	nodes := t.Nodes()
	if runtime.GOOS != "linux" {
		nodes = nil // The costs come from /proc.
	}
	var (
		costs         sync.WaitGroup
		before, after cluster.Usage
		costsErr      error
	)
	costs.Go(func() {
		var beforeErr, afterErr error
		_ = cluster.Sleep(ctx, l.plan.Warmup) // The next Sleep reports the cancellation.
		before, beforeErr = cluster.ReadUsage(nodes)
		sleepErr := cluster.Sleep(ctx, l.duration)
		after, afterErr = cluster.ReadUsage(nodes)
		costsErr = errors.Join(beforeErr, sleepErr, afterErr)
	})
	summary = workload.Run(ctx, config, operation).Summary()
	costs.Wait()
	if costsErr != nil {
		return summary, costsErr
	}
	l.report(t, summary)
	if summary.PerSecond < 0.95*l.plan.Rate {
		t.Report.Note("%s cannot sustain the load %q, so its latency depends on -duration.", t.System.Name, l.name)
	}
	if summary.Failed > 0 || summary.PerSecond == 0 {
		t.Check(l.name+": no errors", fmt.Errorf("%.0f operations/s succeeded, and %d failed: %s",
			summary.PerSecond, summary.Failed, summary.Error))
	} else if len(nodes) > 0 {
		operations := summary.PerSecond * l.duration.Seconds()
		count := float64(len(nodes))
		t.AddCost(l.name+": CPU per operation", "µs", 1e6*(after.CPU-before.CPU).Seconds()/operations)
		written := report.Metric{Name: l.name + ": written to all disks per operation", Unit: "bytes", IsTail: true}
		t.Report.Add(t.System.Name, written, (after.Written-before.Written)/operations)
		t.AddCost(l.name+": peak memory per node", "MB", after.PeakResident/count/1e6)
		t.AddCost(l.name+": files per node", "MB", after.Stored/count/1e6)
	}
	if l.plan.Acknowledged != nil && summary.Failed == 0 {
		t.Check(l.name+": no lost writes", verifyAcknowledged(ctx, t, l.plan.Acknowledged))
	}
	return summary, nil
}

// verifyAcknowledged reads every key, and compares it with its last acknowledged write.
func verifyAcknowledged(ctx context.Context, t *command.Trial, writes *check.Acknowledged) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	return writes.Verify(ctx, t.Client)
}

// report adds the figures of the load.
func (l load) report(t *command.Trial, s workload.Summary) {
	t.Logf("%s: %s: %s operations/s, p99 %s ms",
		t.System.Name, l.name, report.Number(s.PerSecond), report.Number(milliseconds(s.P99)))
	t.AddGain(l.name+": throughput", "ops/s", s.PerSecond)
	t.AddDuration(l.name+": p50", s.P50)
	t.Report.AddDuration(t.System.Name, report.Metric{Name: l.name + ": p99", IsTail: true}, s.P99)
	t.Report.AddDuration(t.System.Name, report.Metric{Name: l.name + ": slowest", IsTail: true}, s.Max)
}

// measureUnderFault runs the load, with the fault on the owner of the first key between the margins.
func (l load) measureUnderFault(ctx context.Context, t *command.Trial, f fault.Fault) error {
	// Requests that hang on a failed node must leave enough workers to keep up the rate.
	l.plan.Workers = max(l.plan.Workers, min(int(l.plan.Rate*l.duration.Seconds()), maxOpenLoopWorkers))
	config, operation, prepareErr := l.kind.Prepare(l.plan, t.Client)
	owner, ownersErr := t.Owners(ctx)
	epochsBefore, epochsErr := sumEpochs(ctx, t.Cluster)
	if err := errors.Join(prepareErr, ownersErr, epochsErr); err != nil {
		return err
	}
	victim := owner(l.plan.Prefix + "0")
	config.Warmup = loadWarmup // It hides the start of the workers.
	running := workload.Start(ctx, config, operation)
	defer running.Stop()
	if err := cluster.Sleep(ctx, loadWarmup+l.margin); err != nil {
		return err
	}
	t.Logf("%s: injecting fault %s into %s", t.System.Name, f.Name, victim.ID)
	injected := time.Now()
	heal, err := t.Inject(ctx, f, victim)
	if err != nil {
		return err
	}
	faultDuration := l.duration - 2*l.margin
	if err := errors.Join(cluster.Sleep(ctx, faultDuration), heal(ctx), cluster.Sleep(ctx, l.margin)); err != nil {
		return err
	}
	stopped := time.Now()
	result := running.Stop()
	result.To = stopped // Operations that hang until their timeout do not lengthen the load.
	l.report(t, result.Summary())
	t.AddDuration(l.name+": longest gap", result.LongestGap())
	t.AddCost(l.name+": failed", "ops", float64(result.Failed().Count()))
	plotTimeline(t, l.name, result, injected, faultDuration)
	if f.Name == fault.CPULoad.Name && t.Cluster != nil {
		epochs, err := sumEpochs(ctx, t.Cluster)
		if err != nil {
			return err
		}
		t.AddLimited(l.name+": failovers", "partitions", 0, float64(epochs-epochsBefore))
	}
	recovery, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	t.Check(l.name+": recovery", t.WaitSettled(recovery))
	return nil
}

// plotTimeline plots the throughput and the latency through a fault.
func plotTimeline(t *command.Trial, name string, result workload.Result, injected time.Time, lasted time.Duration) {
	plot := report.Plot{X: "seconds since the fault began; it lasts for the shaded time", ShadeUntil: lasted.Seconds()}
	plotOverTime(t, "through a fault: "+name, plot, result, injected)
}

// plotOverTime plots the throughput and the latency in equal intervals. An operation counts when it completes.
// plot describes the x axis, which is 0 at the given time.
func plotOverTime(t *command.Trial, subject string, plot report.Plot, result workload.Result, zero time.Time) {
	const intervals = 90
	width := result.To.Sub(result.From) / intervals
	var throughput, latency [][2]float64
	for i := range time.Duration(intervals) {
		from := result.From.Add(i * width)
		completed := result.CompletedBetween(from, from.Add(width))
		x := from.Add(width / 2).Sub(zero).Seconds()
		throughput = append(throughput, [2]float64{x, completed.PerSecond()})
		latency = append(latency, [2]float64{x, milliseconds(completed.Percentile(99))})
	}
	plot.Title, plot.Y = "Throughput "+subject, "operations/s"
	t.AddCurve(plot, "", throughput)
	plot.Title, plot.Y, plot.LogY = "Latency "+subject, "p99, ms", true
	t.AddCurve(plot, "", latency)
}

// sumEpochs adds up the epochs of all partitions. Every failover raises one. A nil cluster has none.
func sumEpochs(ctx context.Context, c *cluster.Cluster) (sum uint64, err error) {
	if c == nil {
		return 0, nil
	}
	doc, err := c.Topology(ctx)
	if err != nil {
		return 0, err
	}
	for _, p := range doc.Cluster.PartitionMap.Partitions {
		sum += p.Epoch
	}
	return sum, nil
}
