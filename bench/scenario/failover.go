package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// failoverMargin is how long the probe runs before a fault, and after service has resumed.
const failoverMargin = 200 * time.Millisecond

// failoverKind is a value of the -kinds flag.
type failoverKind struct {
	name     string
	fault    fault.Fault
	ofLeader bool
	// p50 and p99 are the targets for ClusterKit in milliseconds, or 0.
	p50, p99 float64
}

var failoverKinds = []failoverKind{
	{name: "kill-follower", fault: fault.Kill, p50: 50, p99: 150},
	{name: "kill-leader", fault: fault.Kill, ofLeader: true, p50: 100, p99: 400},
	{name: "pause-follower", fault: fault.Pause, p50: 600, p99: 600},
	{name: "pause-leader", fault: fault.Pause, ofLeader: true, p50: 600, p99: 600},
	{name: "lose-follower", fault: fault.LoseHost},
	{name: "lose-leader", fault: fault.LoseHost, ofLeader: true},
	{name: "stop-follower", fault: fault.Restart},
	{name: "stop-leader", fault: fault.Restart, ofLeader: true},
	{name: "kill-all", fault: killAll},
}

// killAll kills all nodes, and starts them again immediately. Their files stay in the page cache.
var killAll = fault.Fault{Name: "kill-all", Apply: func(ctx context.Context, t fault.Target) (fault.Heal, error) {
	start, err := fault.Kill.Inject(ctx, t.Deployment, t.Deployment.Nodes()...)
	if err != nil {
		return nil, err
	}
	return nil, start(ctx)
}}

func (k failoverKind) metric() string { return "outage, " + k.name }

type failoverOptions struct {
	command.Rounds
	kinds        []failoverKind
	keys, trials int
	rate         float64
	// minUptime separates the trials, because a node that has just started can delay a failover.
	minUptime time.Duration
	// lastStart is when the current system last started a node.
	lastStart time.Time
}

// failoverCommand measures the longest time in which a client gets no acknowledgement. It treats all systems alike.
// The client writes keys of the node that fails, and every trial checks that no acknowledged write is lost. An outage
// of a few milliseconds is only the ordinary gap between two writes. In the name of a kind, "leader" is the Raft
// leader, and "follower" is any other node.
var failoverCommand = command.Command{
	Name:    "failover",
	Summary: "time from the failure of a node until a client is served again",
	Setup: func(flags command.Flags) command.Run {
		var o failoverOptions
		flags.Rounds(&o.Rounds, "table")
		command.List(flags, &o.kinds, "kinds", "kill-follower,kill-leader,pause-follower,pause-leader", "kinds",
			failoverKinds, func(k failoverKind) string { return k.name })
		flags.IntVar(&o.trials, "trials", 10, "failovers of each kind in a round")
		flags.IntVar(&o.keys, "keys", 10_000, "number of keys that are loaded first")
		flags.Float64Var(&o.rate, "rate", 500, "writes that the client starts per second")
		flags.DurationVar(&o.minUptime, "min-uptime", 2*time.Second,
			"shortest time from the start of a node until the next trial")
		flags.AtLeast("min-uptime", 0)
		return o.run
	},
}

func (o *failoverOptions) run(ctx context.Context, env *command.Env) error {
	if slices.ContainsFunc(o.kinds, func(k failoverKind) bool { return k.fault.NeedsNetwork }) {
		if err := o.useBridge(ctx, env); err != nil {
			return err
		}
	}
	if err := o.Rounds.Run(ctx, env, o.measure); err != nil {
		return err
	}
	for _, kind := range o.kinds {
		for _, s := range o.Systems {
			if series := env.Report.Find(s.Name, kind.metric()); series != nil {
				kind.summarize(env.Report, *series)
			}
		}
	}
	env.Report.AddAdvantage(system.Table.Name, "etcd-fast", "outage, kill-leader", 2)
	const maxLagBehindEtcd = 1.25
	env.Report.AddAdvantage(system.TableLease20ms.Name, "etcd-fastest", "outage, lose-leader", 1/maxLagBehindEtcd)
	for _, metric := range []string{"outage, kill-follower", "outage, kill-leader"} {
		const maxSlowdown = 1.5
		env.Report.AddAdvantage(system.MapMachine.Name, system.Table.Name, metric, 1/maxSlowdown)
	}
	return nil
}

// summarize plots the cumulative distribution of the outages, and reports their 99th percentile if it has a target.
func (k failoverKind) summarize(results *report.Report, outages report.Series) {
	curve := report.Curve{System: outages.System, Label: k.name, Plot: report.Plot{
		Title: "Distribution of failover times", X: "outage, ms", Y: "trials with a shorter outage, %", LogX: true,
	}}
	step := 100 / float64(len(outages.Samples))
	for i, outage := range slices.Sorted(slices.Values(outages.Samples)) {
		below := step * float64(i)
		curve.Points = append(curve.Points, [2]float64{outage, below}, [2]float64{outage, below + step})
	}
	results.AddCurve(curve)
	if outages.Target != nil {
		results.AddPercentile(outages.System, outages.Name, 99, k.p99)
	}
}

// useBridge gives each node its own host, in the trials of all kinds.
func (o *failoverOptions) useBridge(ctx context.Context, env *command.Env) (err error) {
	o.Spec.Network, err = env.BridgedNetwork(ctx, o.Programs()...)
	if errors.Is(err, command.ErrNoNetwork) {
		return fmt.Errorf("%w: run as root on Linux, or use the kinds pause-follower and pause-leader", err)
	}
	if err == nil {
		env.Report.Note("Each node has its own network namespace, and a Linux bridge connects them.")
	}
	return err
}

// measure runs all trials on one loaded cluster. The kinds alternate, so the leader keeps changing. That matters
// for ClusterKit, whose leader gives no primaries to a node that it has seen fail three times in a minute.
func (o *failoverOptions) measure(ctx context.Context, t *command.Trial) error {
	o.lastStart = time.Now()
	const valueSize = 100
	t.Logf("%s: writing %d keys", t.System.Name, o.keys)
	key := func(i int) string { return "key-" + strconv.Itoa(i) }
	if err := workload.Preload(ctx, t.Client, o.keys, valueSize, key); err != nil {
		return err
	}
	if err := t.Settle(ctx); err != nil {
		return err
	}
	for trial := range o.trials {
		for _, kind := range o.kinds {
			if err := cluster.Sleep(ctx, o.minUptime-time.Since(o.lastStart)); err != nil {
				return err
			}
			if err := o.measureOutage(ctx, t, kind, trial); err != nil {
				return fmt.Errorf("%s %d: %w", kind.name, trial+1, err)
			}
		}
	}
	return nil
}

// measureOutage fails one node under a probe. It then heals the fault, and stops the probe when the system has settled.
func (o *failoverOptions) measureOutage(ctx context.Context, t *command.Trial, k failoverKind, trial int) error {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	// A new client has no broken connections and no backoff from earlier trials.
	client, err := t.NewClient(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	victim, affected, err := k.chooseVictim(ctx, t, trial)
	if err != nil {
		return err
	}
	probe := startProbe(ctx, client, fmt.Sprintf("%s-%d", k.name, trial), o.rate, affected)
	defer probe.stop()
	// The random part keeps the fault from always having the same distance to a heartbeat.
	jitter := rand.N(failoverMargin / 2) //#nosec G404 -- only the timing depends on it
	if err := probe.waitForWrites(ctx, failoverMargin+jitter); err != nil {
		return err
	}
	if t.Cluster == nil {
		// With a short election timeout, the leader may have changed without a fault.
		if victim, _, err = k.chooseVictim(ctx, t, trial); err != nil {
			return err
		}
	}
	injected := time.Now()
	heal, err := t.Inject(ctx, k.fault, victim)
	if err != nil {
		return err
	}
	err = probe.waitForWrites(ctx, failoverMargin)
	healed := time.Now()
	isStopped := !victim.Running()
	if isStopped || k.fault.Name == killAll.Name {
		o.lastStart = healed // heal starts it
	}
	err = errors.Join(err, heal(ctx))
	if err == nil && isStopped && t.Cluster != nil {
		if err = victim.WaitReady(ctx); err == nil {
			t.AddCost("start until ready, "+k.name, "ms", milliseconds(time.Since(healed)))
		}
	}
	if err := errors.Join(err, t.Settle(ctx), probe.waitForWrites(ctx, failoverMargin)); err != nil {
		return err
	}
	settled := time.Now()
	writes := probe.stop()
	outage := longestOutage(writes, injected, healed)
	t.Logf("%s: %s %d (%s): an outage of %.1f ms", t.System.Name, k.name, trial+1, victim.ID, outage)
	if t.Cluster != nil && k.p50 > 0 {
		t.AddLimited(k.metric(), "ms", k.p50, outage)
	} else {
		t.AddCost(k.metric(), "ms", outage)
	}
	t.AddCost(k.metric()+", return of the node", "ms", longestOutage(writes, healed, settled))
	return probe.reportLosses(ctx, t, k.name)
}

// chooseVictim returns the leader or a follower, and a condition for the keys that its failure affects most.
// In ClusterKit these are the keys of which the victim is the primary. In another system the leader is the
// owner of one key, and the affected keys are all that it owns.
func (k failoverKind) chooseVictim(
	ctx context.Context, t *command.Trial, trial int,
) (victim *cluster.Node, affected func(key string) bool, err error) {
	var owner func(key string) *cluster.Node
	err = cluster.Poll(ctx, "the owners of the keys", func() (err error) {
		owner, err = t.Owners(ctx)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	leader := owner(k.name)
	if t.Cluster != nil {
		if leader, err = t.Cluster.Leader(ctx); err != nil {
			return nil, nil, err
		}
	}
	victim = leader
	if !k.ofLeader {
		followers := cluster.Running(t.Nodes(), leader)
		victim = followers[trial%len(followers)]
	}
	primary := leader
	if t.Cluster != nil {
		primary = victim
	}
	affected = func(key string) bool { return owner(key) == primary }
	for i := range 10_000 {
		if affected(strconv.Itoa(i)) {
			return victim, affected, nil
		}
	}
	return nil, nil, fmt.Errorf("%s owns no keys: use at least as many partitions as nodes", primary.ID)
}
