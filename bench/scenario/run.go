package scenario

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// defaultCallers is the size of the closed loop that runs without -callers and -rate.
	defaultCallers = 64
	// openLoopWorkers limits the operations in flight in a load with a fixed rate.
	openLoopWorkers = 1024
	// maxOpenLoopWorkers replaces that limit if operations may hang on a failed node.
	maxOpenLoopWorkers = 20 * openLoopWorkers
	// loadWarmup precedes a load without a fault, and is not measured.
	loadWarmup = 500 * time.Millisecond
)

// runTargets lists how many times the throughput of a peer a system must reach. keys is the size of the data for
// which a target holds, or 0 for any size.
var runTargets = []struct {
	system, peer, load string
	keys               int
	factor             float64
}{
	{"table", "etcd-batched", "write, 64 callers", 1_000_000, 1.3},
	{"table", "dragonboat", "write, 64 callers", 1_000_000, 1.15},
	{"table", "etcd-batched", "write, 512 callers", 1_000_000, 1},
	{"table-forwarded", "table", "write, 64 callers", 0, 0.5},
	{"table-forwarded", "table", "read, 64 callers", 0, 0.5},
	{"server-side", "tableserver-http", "write, 64 callers", 0, 2},
	{"statemachine", "table", "overwrite, 64 callers", 0, 0.8},
}

// ownClusterFlags apply only to a cluster that the harness starts.
var ownClusterFlags = []string{"system", "nodes", "partitions", "tls", "secret", "fault", "round-trip"}

type runOptions struct {
	command.Rounds
	deployed         system.Deployed
	service          service
	kinds            []workload.Kind
	faults           []fault.Fault
	callers, rates   []int
	keys, valueSize  int
	duration, margin time.Duration
	roundTrip        time.Duration
	// prefix starts every key.
	prefix string
}

func runCommand(peers Peers) command.Command {
	return command.Command{
		Name:    "run",
		Summary: "measure any workloads on any systems with or without faults, a deployed table, or a URL",
		Setup: func(flags command.Flags) command.Run {
			return setUpRun(flags, append(workload.Kinds(), peers.Kinds...))
		},
	}
}

func setUpRun(flags command.Flags, kinds []workload.Kind) command.Run {
	o := runOptions{prefix: "key-"}
	flags.Rounds(&o.Rounds, "table")
	command.List(flags, &o.kinds, "workload", "mixed", "workloads",
		kinds, func(k workload.Kind) string { return k.Name })
	command.List(flags, &o.faults, "fault", "none", "faults for the middle of each load",
		fault.All(), func(f fault.Fault) string { return f.Name })
	flags.Numbers(&o.callers, "callers", "", "numbers of callers in a closed loop (default without -rate: 64)")
	flags.Numbers(&o.rates, "rate", "", "operations per second in an open loop")
	flags.BoolVar(&o.Spec.TLS, "tls", false, "secure ClusterKit nodes with certificate files")
	flags.BoolVar(&o.Spec.Secret, "secret", false, "secure ClusterKit nodes with a secret")
	flags.IntVar(&o.keys, "keys", 0, "number of keys (default: depends on the workload; 10000 with -url)")
	flags.IntVar(&o.valueSize, "value-size", 100, "value size in bytes")
	flags.DurationVar(&o.duration, "duration", 10*time.Second, "length of each load")
	flags.DurationVar(&o.margin, "margin", 0, "time before and after a fault (default: a third of -duration)")
	flags.DurationVar(&o.roundTrip, "round-trip", 0, "added round-trip time between nodes; needs root")
	addrs := flags.String("addr", "", "measure the deployed cluster with these comma-separated HTTP `addresses`")
	flags.StringVar(&o.deployed.Table, "table", "kv", "with -addr, the `name` of a table of strings")
	flags.BoolVar(&o.deployed.TokenInClear, "token-in-clear", false, "with -addr, send the token without TLS")
	o.service.declare(flags)
	return func(ctx context.Context, env *command.Env) error {
		if flags.IsSet("url") {
			return o.measureService(ctx, env, flags)
		}
		if i := slices.IndexFunc(serviceFlags, flags.IsSet); i >= 0 {
			return fmt.Errorf("-%s applies only to your own service: add -url", serviceFlags[i])
		}
		if err := o.useDeployed(flags, *addrs); err != nil {
			return err
		}
		return o.run(ctx, env)
	}
}

// useDeployed replaces the systems with the cluster at addrs, unless that is empty.
func (o *runOptions) useDeployed(flags command.Flags, addrs string) error {
	if addrs == "" {
		if flags.IsSet("table") || flags.IsSet("token-in-clear") {
			return errors.New("-table and -token-in-clear apply only to a deployed cluster: add -addr")
		}
		return nil
	}
	for _, name := range ownClusterFlags {
		if flags.IsSet(name) {
			return fmt.Errorf("-%s applies only to a cluster that the harness starts: remove it or -addr", name)
		}
	}
	if slices.ContainsFunc(o.kinds, func(k workload.Kind) bool { return strings.HasPrefix(k.Name, "ycsb") }) {
		return errors.New("the keys of YCSB have no prefix, so they could replace yours: choose another workload")
	}
	o.deployed.Addrs = command.Items(addrs)
	o.Systems = []cluster.System{o.deployed.System()}
	o.prefix = "bench-" + rand.Text()[:8] + "/" // No key of the user has this prefix.
	return nil
}

func (o *runOptions) run(ctx context.Context, env *command.Env) (err error) {
	if 2*o.margin >= o.duration {
		return errors.New("-margin leaves no time for the fault: use less than half of -duration")
	}
	o.margin = cmp.Or(o.margin, o.duration/3)
	programs := o.Programs()
	if o.Spec.IsSecure() {
		programs = append(programs, cluster.CLIProgram)
	}
	for _, f := range o.faults {
		if err = f.Available(); err == nil && (f.NeedsNetwork || o.roundTrip > 0) {
			o.Spec.Network, err = env.Network(ctx, programs...)
		}
		if err != nil {
			return err
		}
	}
	if err := o.Rounds.Run(ctx, env, o.measure); err != nil {
		return err
	}
	for _, target := range runTargets {
		if o.roundTrip == 0 && (target.keys == 0 || target.keys == o.keys) {
			env.Report.AddAdvantage(target.system, target.peer, target.load+": throughput", target.factor)
		}
	}
	return nil
}

// measure runs all loads on one deployment.
func (o *runOptions) measure(ctx context.Context, t *command.Trial) error {
	if o.deployed.Addrs != nil {
		t.Logf("using the keys with the prefix %s in table %s", o.prefix, o.deployed.Table)
		defer o.deleteKeys(ctx, t)
	}
	loaded := make(map[*workload.Data]bool)
	for _, kind := range o.kinds {
		if kind.Data == nil || loaded[kind.Data] {
			continue
		}
		loaded[kind.Data] = true
		plan := o.loads(kind, t.Seed)[0].plan
		t.Logf("%s: writing %d keys", t.System.Name, plan.KeyCount)
		if err := kind.Data.Load(ctx, plan, t.Client); err != nil {
			return err
		}
	}
	if err := t.Settle(ctx); err != nil {
		return err
	}
	if o.roundTrip > 0 {
		// The links of the client have no delay. The others disappear with the nodes, so they need no healing.
		fault.SetLinks(t.Nodes(), t.Nodes(), network.Link{Delay: o.roundTrip / 2})
	}
	for _, kind := range o.kinds {
		for _, f := range o.faults {
			if err := o.measureKind(ctx, t, kind, f); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteKeys removes the keys of this run from a deployed cluster, even after an interrupt.
func (o *runOptions) deleteKeys(ctx context.Context, t *command.Trial) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), command.RecoveryTimeout)
	defer cancel()
	t.Logf("deleting the keys with the prefix %s", o.prefix)
	t.Check("cleanup", cluster.Poll(ctx, "the deletion of the keys with the prefix "+o.prefix, func() error {
		_, err := t.Client.(cluster.PrefixDeleter).DeletePrefix(ctx, o.prefix)
		return err
	}))
}

// loads returns the closed loops and then the open loops of a workload.
func (o *runOptions) loads(kind workload.Kind, seed uint64) (loads []load) {
	add := func(level string, config workload.Config) {
		config.Seed = seed
		plan := workload.Plan{
			Config: config,
			Prefix: o.prefix, KeyCount: cmp.Or(o.keys, kind.Keys), ValueSize: o.valueSize,
		}
		if kind.Verified {
			plan.Prefix += rand.Text()[:8] + "-" // The check assumes that the keys start absent.
			plan.Acknowledged = new(check.Acknowledged)
		}
		loads = append(loads, load{runOptions: o, name: kind.Name + ", " + level, kind: kind, plan: plan})
	}
	callers := o.callers
	if len(callers)+len(o.rates) == 0 {
		callers = []int{defaultCallers}
	}
	for _, count := range callers {
		level := fmt.Sprint(count, " callers")
		if count == 1 {
			level = "1 caller"
		}
		add(level, workload.Config{Workers: count})
	}
	for _, rate := range o.rates {
		add(fmt.Sprint(rate, "/s"), workload.Config{Workers: openLoopWorkers, Rate: float64(rate)})
	}
	return loads
}

// measureKind runs the loads of one workload. Without a fault, it also plots latency against throughput.
func (o *runOptions) measureKind(ctx context.Context, t *command.Trial, kind workload.Kind, f fault.Fault) error {
	var closed, open []workload.Summary
	for _, l := range o.loads(kind, t.Seed) {
		if f.Name != fault.None.Name {
			l.name += ", " + f.Name
			if err := l.measureUnderFault(ctx, t, f); err != nil {
				return fmt.Errorf("%s: %w", l.name, err)
			}
			continue
		}
		summary, err := l.measure(ctx, t)
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", l.name, err)
		case l.plan.Rate > 0:
			open = append(open, summary)
		default:
			closed = append(closed, summary)
		}
	}
	plotLatency(t, "Latency against load: "+kind.Name+", closed loop", closed)
	plotLatency(t, "Latency against load: "+kind.Name+", open loop", open)
	return nil
}

func plotLatency(t *command.Trial, title string, summaries []workload.Summary) {
	if len(summaries) < 2 {
		return
	}
	plot := report.Plot{Title: title, X: "throughput, operations/s", Y: "latency, ms", LogX: true, LogY: true}
	var p50, p99 [][2]float64
	for _, s := range summaries {
		p50 = append(p50, [2]float64{s.PerSecond, milliseconds(s.P50)})
		p99 = append(p99, [2]float64{s.PerSecond, milliseconds(s.P99)})
	}
	t.AddCurve(plot, "p50", p50)
	t.AddCurve(plot, "p99", p99)
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
