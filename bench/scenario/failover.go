package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/fault"
)

// failoverKind is a value of the -kinds flag.
type failoverKind struct {
	name     string
	fault    fault.Fault
	ofLeader bool
	// warmup is the idle time of a new cluster. A voter that has just started does not know which
	// leases it has confirmed, so for 2 s it delays the failover of a paused leader's partitions.
	warmup time.Duration
	// p50 and p99 are targets in milliseconds.
	p50, p99 float64
}

var failoverKinds = []failoverKind{
	{name: "kill-follower", fault: fault.Kill, p50: 50, p99: 150},
	{name: "kill-leader", fault: fault.Kill, ofLeader: true, p50: 100, p99: 400},
	{name: "pause-follower", fault: fault.Pause, warmup: 2 * time.Second, p50: 600, p99: 600},
	{name: "pause-leader", fault: fault.Pause, ofLeader: true, warmup: 2 * time.Second, p50: 600, p99: 600},
	{name: "lose-follower", fault: fault.LoseHost},
	{name: "lose-leader", fault: fault.LoseHost, ofLeader: true},
}

func (k failoverKind) needsNetwork() bool { return k.fault.NeedsNetwork }

var failoverCommand = command.Command{
	Name:    "failover",
	Summary: "time from the failure of a node until the topology changes, or with -system until a client is served",
	Setup: func(flags command.Flags) command.Run {
		var kinds []failoverKind
		command.List(flags, &kinds, "kinds", "kill-follower,kill-leader,pause-follower,pause-leader", "kinds",
			failoverKinds, func(k failoverKind) string { return k.name })
		trials := flags.Int("trials", 30, "failovers of each kind")
		var outages clientOutages
		flags.Systems(&outages.systems, "")
		flags.Layout(&outages.spec)
		flags.IntVar(&outages.keys, "keys", 1_000_000, "number of keys that are loaded first")
		flags.Float64Var(&outages.rate, "rate", 500, "writes that the client starts per second")
		flags.DurationVar(&outages.minUptime, "min-uptime", 2*time.Second,
			"shortest time from the start of a node until the next trial")
		flags.AtLeast("min-uptime", 0)
		for _, name := range []string{"nodes", "partitions", "keys", "rate", "min-uptime"} {
			flags.Lookup(name).Usage += "; needs -system"
		}
		return func(ctx context.Context, env *command.Env) error {
			if len(outages.systems) > 0 {
				outages.kinds = kinds
				outages.trials = *trials
				return outages.run(ctx, env)
			}
			if slices.ContainsFunc(kinds, failoverKind.needsNetwork) {
				return errors.New("only a client measures a lost host: add -system")
			}
			for _, kind := range kinds {
				if err := failoverTrials(ctx, env, *trials, kind.warmup, kind.run); err != nil {
					return fmt.Errorf("%s: %w", kind.name, err)
				}
				addPercentile(env, kind.name, 99, kind.p99)
			}
			return nil
		}
	},
}

func (k failoverKind) run(ctx context.Context, t *command.Trial, trial int) error {
	took, err := k.measure(ctx, t, trial)
	if err == nil {
		t.Logf("%s %d: %v", k.name, trial+1, took)
		t.AddLimited(k.name, "ms", k.p50, took.Seconds()*1000)
	}
	return err
}

// failoverTrials runs trials on settled clusters. It replaces the cluster after every four trials,
// because a node that keeps failing is given no primaries.
func failoverTrials(
	ctx context.Context, env *command.Env, trials int, warmup time.Duration,
	run func(ctx context.Context, t *command.Trial, trial int) error,
) error {
	const trialsPerCluster = 4
	for first := 0; first < trials; first += trialsPerCluster {
		err := withControlCluster(ctx, env, func(ctx context.Context, t *command.Trial) error {
			ctx, cancel := context.WithTimeout(ctx, trialsPerCluster*controlTimeout)
			defer cancel()
			err := cluster.Sleep(ctx, warmup)
			for trial := first; trial < min(first+trialsPerCluster, trials) && err == nil; trial++ {
				err = errors.Join(run(ctx, t, trial), t.WaitSettled(ctx))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// measure fails the leader, or each follower in turn. It returns the time until every partition has
// another primary in the /cluster document of every survivor, and then heals the fault.
func (k failoverKind) measure(ctx context.Context, t *command.Trial, trial int) (time.Duration, error) {
	victim, err := t.Cluster.Leader(ctx)
	if err != nil {
		return 0, err
	}
	if !k.ofLeader {
		followers := t.Cluster.Running(victim)
		victim = followers[trial%len(followers)]
	}
	watcher := cluster.Watch(ctx, t.Cluster.Running(victim))
	defer watcher.Stop()
	if err := watcher.Wait(ctx, "the first responses", func(v cluster.Views) bool { return v.Replaced() }); err != nil {
		return 0, err
	}
	start := time.Now()
	heal, err := t.Inject(ctx, k.fault, victim)
	if err != nil {
		return 0, err
	}
	err = watcher.Wait(ctx, "the failover of "+victim.ID, func(v cluster.Views) bool { return v.Replaced(victim) })
	took := time.Since(start)
	return took, errors.Join(err, heal(ctx))
}
