package scenario

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/tenants"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// minBalanceGain is the target: balanced by load, a cluster takes 1.3 times the requests before a node saturates.
	minBalanceGain = 1.3
	// maxRejected is the part of its requests that a node may reject in one stage. Above that, it is saturated.
	maxRejected = 0.01
	// minHottestRate validates a run. If the hottest node has less just before it saturates, then the stalls of a busy
	// machine have filled its queue, and not the load.
	minHottestRate = 0.85 * system.LimitedCapacity
	// baseUtilization is the rate while the balancer works, as a part of the capacity of all nodes.
	baseUtilization = 0.25
	// The rate rises by coarseStep until a node saturates, and then from the last good rate by fineStep.
	coarseStep, fineStep = 1.2, 1.025
	// skippedMinutes lets the tenants drift before the run. A new tenants.Load has not shifted yet.
	skippedMinutes = 120
	// loadPlotInterval is the time that one point of the plot covers.
	loadPlotInterval = 10 * time.Second
)

var errQueueFull = errors.New("the node's queue is full")

var balanceCommand = command.Command{
	Name:    "balance",
	Summary: "raise a skewed load until the first node saturates, with primaries balanced by load and by count",
	Setup: func(flags command.Flags) command.Run {
		var b balanceBenchmark
		flags.IntVar(&b.spec.Nodes, "nodes", 10, "number of nodes in each of the two clusters")
		flags.AtLeast("nodes", 3)
		flags.IntVar(&b.spec.Partitions, "partitions", 256, "number of partitions")
		flags.DurationVar(&b.warmup, "warmup", 2*time.Minute, "time for balancing, before the rate rises")
		flags.DurationVar(&b.stage, "stage", 4*time.Second, "time at each rate")
		rounds := flags.Int("rounds", 3, "number of rounds; each has new clusters, and the next seed")
		return func(ctx context.Context, env *command.Env) error {
			for round := range uint64(*rounds) { //#nosec G115 -- the flag is positive
				if err := b.runRound(ctx, env, env.Seed+round); err != nil {
					return err
				}
			}
			return nil
		}
	},
}

// balanceBenchmark holds the flags of the subcommand balance.
type balanceBenchmark struct {
	spec          cluster.Spec
	warmup, stage time.Duration
}

// runRound measures two clusters with the same tenants. They run at the same time, which halves the duration, and does
// not take capacity from either: see system.LimitedByLoad.
func (b balanceBenchmark) runRound(ctx context.Context, env *command.Env, seed uint64) error {
	return env.With(ctx, system.LimitedByCount, b.spec, func(ctx context.Context, first *command.Trial) error {
		return env.With(ctx, system.LimitedByLoad, b.spec, func(ctx context.Context, second *command.Trial) error {
			if err := errors.Join(first.Settle(ctx), second.Settle(ctx)); err != nil {
				return err
			}
			byCount, byLoad := newBalanceTrial(first, b, seed), newBalanceTrial(second, b, seed)
			var countErr, loadErr error
			var trials sync.WaitGroup
			trials.Go(func() { countErr = byCount.measure(ctx) })
			trials.Go(func() { loadErr = byLoad.measure(ctx) })
			trials.Wait()
			if err := errors.Join(countErr, loadErr); err != nil {
				return err
			}
			byLoad.addResults()
			byCount.addResults()
			gain := report.Metric{Name: "rate before saturation, advantage over " + first.System.Name, Unit: "×"}
			env.Report.Add(second.System.Name, gain.AtLeast(minBalanceGain), byLoad.sustained/byCount.sustained)
			return nil
		})
	})
}

// balanceTrial sends the requests of many tenants to one cluster, through all its nodes in turn.
type balanceTrial struct {
	*command.Trial
	balanceBenchmark
	tenants *tenants.Load
	// position is where, from 0 to 1, the last request lies in the sum of all loads.
	position float64
	// cumulative has, for each tenant, the sum of the current loads up to and including its own.
	cumulative []float64

	// warmupResult has the requests before the rate rose.
	warmupResult workload.Result
	// sustained is the highest rate at which no node saturated, and sustainedResult has the requests at that rate.
	sustained       float64
	sustainedResult workload.Result
	// moved is the number of partitions that have ended on another primary.
	moved int
	// failure is the first error of a request, other than errQueueFull.
	failure error
}

func newBalanceTrial(t *command.Trial, b balanceBenchmark, seed uint64) *balanceTrial {
	source := tenants.New(tenants.Shifting, seed)
	for range skippedMinutes {
		source.NextMinute()
	}
	return &balanceTrial{Trial: t, balanceBenchmark: b, tenants: source}
}

// measure gives the balancer its time, and then finds the rate at which a node saturates. The search uses the tenants'
// next minute, which the balancer has not seen yet.
func (t *balanceTrial) measure(ctx context.Context) error {
	before, err := t.Cluster.Topology(ctx)
	if err != nil {
		return err
	}
	baseRate := baseUtilization * system.LimitedCapacity * float64(t.spec.Nodes)
	t.warmupResult.From = time.Now()
	for left := t.warmup; left > 0; left -= time.Minute {
		t.nextMinute()
		result := t.offer(ctx, baseRate, min(left, time.Minute))
		t.warmupResult.Samples = append(t.warmupResult.Samples, result.Samples...)
	}
	t.nextMinute()
	if err := t.raiseRate(ctx, baseRate); err != nil {
		return fmt.Errorf("%s: %w", t.System.Name, err)
	}
	after, err := t.Cluster.Topology(ctx)
	if err == nil {
		t.moved = countMovedPrimaries(before, after)
	}
	return err
}

func (t *balanceTrial) nextMinute() {
	t.cumulative = t.tenants.NextMinute()
	for i := 1; i < len(t.cumulative); i++ {
		t.cumulative[i] += t.cumulative[i-1]
	}
}

// nextKey chooses a tenant in proportion to its load. Steps of the golden ratio cover the tenants more evenly than
// random numbers, with which the 400 requests that a node gets in one stage would vary by 5 %.
func (t *balanceTrial) nextKey() string {
	t.position = math.Mod(t.position+math.Phi, 1)
	tenant, _ := slices.BinarySearch(t.cumulative, t.position*t.cumulative[tenants.Count-1])
	return t.tenants.Key(tenant)
}

// raiseRate offers ever higher rates, and sets t.sustained.
func (t *balanceTrial) raiseRate(ctx context.Context, baseRate float64) error {
	// sustains returns false if a node saturates.
	sustains := func(rate float64) bool {
		result := t.offer(ctx, rate, t.stage)
		if node := saturatedNode(result); node != "" {
			t.Logf("%s: %s saturates at %.0f requests/s", t.System.Name, node, rate)
			return false
		}
		t.sustained, t.sustainedResult = rate, result
		return ctx.Err() == nil
	}
	if !sustains(baseRate) {
		return errors.Join(ctx.Err(),
			fmt.Errorf("a node saturates at the lowest rate, %.0f requests/s: use an idle machine", baseRate))
	}
	limit := 2 * system.LimitedCapacity * float64(t.spec.Nodes)
	for _, step := range []float64{coarseStep, fineStep} {
		rate := t.sustained * step
		for rate < limit && sustains(rate) {
			rate *= step
		}
		if step == coarseStep && rate >= limit {
			return errors.New("no node saturates, so the requests do not arrive at their rate: use an idle machine")
		}
		limit = rate
	}
	return ctx.Err()
}

// offer sends requests in an open loop. Their labels are the nodes that have served or rejected them.
func (t *balanceTrial) offer(ctx context.Context, rate float64, duration time.Duration) workload.Result {
	keys := make([]string, int(rate*duration.Seconds())+1)
	for i := range keys {
		keys[i] = t.nextKey()
	}
	entries := t.Nodes()
	config := workload.Config{
		Rate: rate, Duration: duration,
		Workers: 32 * len(entries), // That is more than all queues hold, so no request waits for a worker.
		Keys:    func(op *workload.Op) string { return keys[op.Sequence%len(keys)] },
	}
	result := workload.Run(ctx, config, func(ctx context.Context, op *workload.Op) error {
		var body []byte
		err := entries[op.Sequence%len(entries)].Do(ctx, http.MethodGet, cluster.KV, "/route?key="+op.Key, nil, &body)
		if status, ok := errors.AsType[*cluster.StatusError](err); ok && status.Status == http.StatusTooManyRequests {
			body, err = status.Body, errQueueFull
		}
		op.Label = string(body)
		return err
	})
	if t.failure == nil {
		t.failure = result.Where(func(s workload.Sample) bool { return !errors.Is(s.Err, errQueueFull) }).Err()
	}
	return result
}

// requestsByNode counts the requests by their labels.
func requestsByNode(result workload.Result) map[string]float64 {
	counts := make(map[string]float64)
	for _, s := range result.Samples {
		counts[s.Label]++
	}
	return counts
}

// saturatedNode returns a node that has rejected more than maxRejected of its requests, or "".
func saturatedNode(result workload.Result) string {
	received := requestsByNode(result)
	rejections := result.Where(func(s workload.Sample) bool { return errors.Is(s.Err, errQueueFull) })
	for node, rejected := range requestsByNode(rejections) {
		if rejected > maxRejected*received[node] {
			return node
		}
	}
	return ""
}

func countMovedPrimaries(before, after *api.Document) (moved int) {
	for id, p := range after.Cluster.PartitionMap.Partitions {
		if p.PrimaryNode != before.Cluster.PartitionMap.Partitions[id].PrimaryNode {
			moved++
		}
	}
	return moved
}

func (t *balanceTrial) addResults() {
	var hottest float64
	for _, requests := range requestsByNode(t.sustainedResult) {
		hottest = max(hottest, requests)
	}
	t.AddGain("rate before saturation", "requests/s", t.sustained)
	hottestRate := report.Metric{Name: "rate of the hottest node", Unit: "requests/s"}.AtLeast(minHottestRate)
	t.Report.Add(t.System.Name, hottestRate, hottest/t.stage.Seconds())
	t.AddCost("hottest node / mean", "×", hottest*float64(t.spec.Nodes)/float64(t.sustainedResult.Count()))
	t.AddCost("moved primaries", "partitions", float64(t.moved))
	t.Check("only a full queue fails a request", t.failure)

	points := make(map[string][][2]float64)
	for end := loadPlotInterval; end <= t.warmup; end += loadPlotInterval {
		to := t.warmupResult.From.Add(end)
		requests := requestsByNode(t.warmupResult.Between(to.Add(-loadPlotInterval), to))
		for _, n := range t.Nodes() {
			points[n.ID] = append(points[n.ID], [2]float64{end.Seconds(), requests[n.ID] / loadPlotInterval.Seconds()})
		}
	}
	plot := report.Plot{Title: "Load per node, " + t.System.Name, X: "time (s)", Y: "requests/s"}
	for _, n := range t.Nodes() {
		t.AddCurve(plot, n.ID, points[n.ID])
	}
}
