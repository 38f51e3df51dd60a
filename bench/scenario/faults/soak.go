package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// maxGrowth is the factor by which resource usage may grow. One leak per fault exceeds it.
	maxGrowth = 1.1
	// maxImpairment is how much longer a node may need to get its roles back after repeated faults.
	maxImpairment = 64 * time.Second
	// idleTimeout is longer than any unused connection stays open.
	idleTimeout = 75 * time.Second
	// soakCacheBytes is the size of each node's block cache. The scenarios fill and empty the cache in random order.
	// With the default size, that changes the memory by more than maxGrowth, which can imitate a leak or hide one.
	soakCacheBytes = 2 << 20
)

// SoakCommand runs random scenarios on one cluster and looks for leaks.
var SoakCommand = command.Command{
	Name:    "soak",
	Summary: "run random fault scenarios on one cluster, and check for leaks (needs root)",
	Setup: func(flags command.Flags) command.Run {
		duration := flags.Duration("duration", time.Hour, "length of the soak")
		return func(ctx context.Context, env *command.Env) error {
			return withRunner(ctx, env, func(r *runner) error { return r.soak(ctx, *duration) })
		}
	},
}

// soak runs any repeatable scenario in the first half. In the second half no process exits, so
// leaks accumulate. A failed scenario fails the soak, which continues if the cluster has recovered.
func (r *runner) soak(ctx context.Context, duration time.Duration) error {
	r.reuseForever = true
	r.nodeEnv = map[string]string{"CACHE_BYTES": strconv.Itoa(soakCacheBytes)}
	start := time.Now()
	rng := rand.New(rand.NewPCG(r.env.Seed, 0)) //#nosec G404 -- the seed repeats the run
	scenarios := slices.DeleteFunc(all(), func(s scenario) bool {
		return s.exclusive || s.tls || (fault.Fault{Tool: s.tool}).Available() != nil
	})
	var baseline, current usage
	var memory []float64 // after each fault since the baseline
	for r.deployment == nil || time.Since(start) < duration {
		s := scenarios[rng.IntN(len(scenarios))]
		s.maxEpochs = unlimited // the previous fault may still cause moves
		s.backoff = maxImpairment
		outcome, err := r.run(ctx, s)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		if outcome.failure != nil {
			r.env.Report.Check(s.name, fmt.Sprint("fault ", r.attempts), outcome.failure)
		}
		if r.deployment == nil {
			return errors.New("the soak has stopped at a scenario from which the cluster did not recover")
		}
		c := cluster.Of(r.deployment)
		switch {
		case time.Since(start) < duration/2:
			continue
		case baseline.pids == nil:
			scenarios = slices.DeleteFunc(scenarios, func(s scenario) bool { return !s.keepsProcesses })
			memory = nil
			baseline, err = measureBaseline(ctx, c)
			current = baseline
		default:
			current, err = measureUsage(ctx, c)
			memory = append(memory, current.residentMB)
		}
		if err != nil {
			return err
		}
		r.env.Logf("usage: %v, %.0f MB", current.counts, current.residentMB)
	}
	final, err := measureIdleUsage(ctx, cluster.Of(r.deployment), baseline)
	if err != nil {
		return err
	}
	r.env.Report.Add("soak", report.Metric{Name: "faults"}, float64(r.attempts))
	reportLeaks(r.env.Report, baseline, final, memory)
	return nil
}

// usage holds the resources of all nodes together.
type usage struct {
	pids       []int
	counts     map[string]float64 // goroutines, sockets and files
	residentMB float64
}

func measureUsage(ctx context.Context, c *cluster.Cluster) (u usage, err error) {
	u = usage{pids: cluster.PIDs(c.Nodes()), counts: make(map[string]float64)}
	for _, n := range c.Nodes() {
		goroutines, err := n.Goroutines(ctx)
		if err != nil {
			return u, err
		}
		u.counts["goroutines"] += goroutines
		for _, file := range n.OpenFiles() {
			switch {
			case strings.Contains(file, "/data/replica/data/"): // these grow with the data
			case strings.HasPrefix(file, "socket:"):
				u.counts["sockets"]++
			default:
				u.counts["files"]++
			}
		}
	}
	total, err := cluster.ReadUsage(c.Nodes())
	u.residentMB = total.Resident / 1e6
	return u, err
}

// measureBaseline first writes 256 MiB, so that the memory tables and the retained log reach their final
// size. Under the clients' small values they would grow for hours, which looks like a leak.
func measureBaseline(ctx context.Context, c *cluster.Cluster) (usage, error) {
	const writes, keys = 4096, 64
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for i := range writes + keys {
		value := workload.Value(i, 64<<10)
		if i >= writes {
			value = "x" // leaves little data for later faults to copy
		}
		if err := system.HTTPClient(c.Nodes()).Set(ctx, fmt.Sprint("warmup-", i%keys), value); err != nil {
			return usage{}, fmt.Errorf("warm up the stores: %w", err)
		}
	}
	return measureIdleUsage(ctx, c, usage{})
}

// measureIdleUsage waits until sockets and goroutines are back at the baseline, or for idleTimeout.
func measureIdleUsage(ctx context.Context, c *cluster.Cluster, baseline usage) (usage, error) {
	for start := time.Now(); ; {
		u, err := measureUsage(ctx, c)
		grown := func(resource string) bool { return u.counts[resource] > maxGrowth*baseline.counts[resource] }
		if err != nil || time.Since(start) > idleTimeout || (!grown("sockets") && !grown("goroutines")) {
			return u, err
		}
		if err := cluster.Sleep(ctx, time.Second); err != nil {
			return u, err
		}
	}
}

// reportLeaks compares the final usage with the baseline, and the two halves of the memory samples.
func reportLeaks(r *report.Report, baseline, final usage, memory []float64) {
	if !slices.Equal(baseline.pids, final.pids) {
		r.Check("soak", "same processes", fmt.Errorf("processes %v became %v", baseline.pids, final.pids))
	}
	for _, resource := range []string{"goroutines", "sockets", "files"} {
		before := baseline.counts[resource]
		r.Add("soak", report.Metric{Name: resource + " at half time"}, before)
		r.Add("soak", report.Metric{Name: resource + " at the end"}.AtMost(maxGrowth*before), final.counts[resource])
	}
	if len(memory) < 4 {
		r.Check("soak", "enough faults", fmt.Errorf("only %d faults in the second half: raise -duration", len(memory)))
		return
	}
	r.AddGrowth("soak", report.Metric{Name: "memory", Unit: "MB"}, memory, maxGrowth)
	r.Check("soak", "no leaks", r.MissedTargets()) // A leak fails the run even without -check.
}
