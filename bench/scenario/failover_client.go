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
	clusterkit "github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// failoverMargin is how long the probe runs before a fault, and after service has resumed.
const failoverMargin = 200 * time.Millisecond

// clientOutages is the subcommand failover with -system. It measures the longest time in which a client
// gets no acknowledgement, in the same way for every system.
type clientOutages struct {
	systems      []cluster.System
	spec         cluster.Spec
	kinds        []failoverKind
	keys, trials int
	rate         float64
	// minUptime separates the trials, because a node that has just started can delay a failover.
	minUptime time.Duration
	// lastStart is when the current system last started a node.
	lastStart time.Time
}

func (o *clientOutages) run(ctx context.Context, env *command.Env) error {
	if slices.ContainsFunc(o.kinds, failoverKind.needsNetwork) {
		if err := o.useBridge(ctx, env); err != nil {
			return err
		}
	}
	for _, system := range o.systems {
		err := env.WithClient(ctx, system, o.spec, o.measure)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		env.Report.Check(system.Name, "all trials", err)
	}
	for _, peer := range []string{"etcd-fast", "etcd-fastest"} {
		env.Report.AddAdvantage(clusterkit.TableNoUring.Name, peer, "outage, kill-leader", 2)
	}
	return nil
}

// useBridge gives each node its own host, in the trials of all kinds.
func (o *clientOutages) useBridge(ctx context.Context, env *command.Env) (err error) {
	var programs []string
	for _, system := range o.systems {
		programs = append(programs, system.Programs...)
	}
	o.spec.Network, err = env.BridgedNetwork(ctx, programs...)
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
func (o *clientOutages) measure(ctx context.Context, t *command.Trial) error {
	o.lastStart = time.Now()
	t.Logf("loading %d keys", o.keys)
	key := func(i int) string { return "key-" + strconv.Itoa(i) }
	if err := workload.Preload(ctx, t.Client, o.keys, compareValueSize, key); err != nil {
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

// measureOutage fails one node under a probe. It then heals the fault, and lets the system settle.
func (o *clientOutages) measureOutage(ctx context.Context, t *command.Trial, k failoverKind, trial int) error {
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
	served := time.Now()
	outage := longestOutage(probe.stop(), injected, served)
	if !victim.Running() {
		o.lastStart = time.Now() // heal starts it
	}
	if err := errors.Join(err, heal(ctx), t.Settle(ctx)); err != nil {
		return err
	}
	t.Logf("%s: %s %d (%s): %.1f ms", t.System.Name, k.name, trial+1, victim.ID, outage)
	t.AddCost("outage, "+k.name, "ms", outage)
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
