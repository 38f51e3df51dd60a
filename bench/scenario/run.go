package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/lab/check"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/fault"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// minOperations is the number of successful operations below which a run proves nothing.
const minOperations = 50

var errFewOperations = errors.New("too few operations succeeded")

// namedWorkload is a value of the -workload flag.
type namedWorkload struct {
	name          string
	mix           workload.Mix
	distribution  func(prefix string, count int) workload.Keys
	keys, workers int
	pause         time.Duration
}

// The workloads without Filled keys start empty, and are checked for linearizability.
var workloads = []namedWorkload{
	{"write", workload.Mix{Writes: 1, Filled: true}, workload.Uniform, 10_000, 64, 0},
	{"read", workload.Mix{Reads: 1, Filled: true}, workload.Uniform, 10_000, 64, 0},
	{"mixed", workload.Mix{Reads: 1, Writes: 1, Filled: true}, workload.Uniform, 10_000, 64, 0},
	{"zipf", workload.Mix{Reads: 95, Writes: 5, Filled: true}, workload.Zipf, 10_000, 64, 0},
	{"zipf-mixed", workload.Mix{Reads: 1, Writes: 1, Filled: true}, workload.Zipf, 10_000, 64, 0},
	{"register", workload.Mix{Reads: 5, Writes: 4, Deletes: 1}, workload.Uniform, 5, 5, 10 * time.Millisecond},
}

type runOptions struct {
	systems          []cluster.System
	workload         namedWorkload
	fault            fault.Fault
	keys, valueSize  int
	rounds           int
	duration, margin time.Duration
	spec             cluster.Spec
	load             workload.Config
}

var runCommand = command.Command{
	Name:    "run",
	Summary: "run any workload against any system under any fault",
	Setup: func(flags command.Flags) command.Run {
		var o runOptions
		flags.Systems(&o.systems, "table")
		command.One(flags, &o.workload, "workload", "mixed", "operations; only register checks the history",
			workloads, func(w namedWorkload) string { return w.name })
		command.One(flags, &o.fault, "fault", "none", "fault for the middle of the run",
			fault.All(), func(f fault.Fault) string { return f.Name })
		flags.IntVar(&o.spec.Nodes, "nodes", 0, "number of ClusterKit nodes (default 5)")
		flags.IntVar(&o.spec.Partitions, "partitions", 64, "number of ClusterKit partitions")
		flags.BoolVar(&o.spec.TLS, "tls", false, "secure ClusterKit nodes with TLS")
		flags.IntVar(&o.keys, "keys", 0, "number of keys (default: depends on the workload)")
		flags.IntVar(&o.valueSize, "value-size", 100, "value size in bytes")
		flags.IntVar(&o.load.Workers, "workers", 0, "operations in flight (default: depends on the workload)")
		flags.Float64Var(&o.load.Rate, "rate", 0, "operations per second (default: closed loop)")
		flags.DurationVar(&o.duration, "duration", 10*time.Second, "length of the measurement")
		flags.DurationVar(&o.margin, "margin", 0, "time before and after the fault (default: a third of -duration)")
		flags.IntVar(&o.rounds, "rounds", 1, "number of rounds; each round deploys every system again")
		return o.run
	},
}

func (o *runOptions) run(ctx context.Context, env *command.Env) error {
	if 2*o.margin >= o.duration {
		return errors.New("-margin leaves no time for the fault: use less than half of -duration")
	}
	var programs []string
	for _, system := range o.systems {
		programs = append(programs, system.Programs...)
	}
	if o.spec.TLS {
		programs = append(programs, cluster.CLIProgram)
	}
	err := o.fault.Available()
	if err == nil && o.fault.NeedsNetwork {
		o.spec.Network, err = env.Network(ctx, programs...)
	}
	if err != nil {
		return err
	}
	o.keys = cmp.Or(o.keys, o.workload.keys)
	o.margin = cmp.Or(o.margin, o.duration/3)
	o.load.Workers = cmp.Or(o.load.Workers, o.workload.workers)
	o.load.Keys = o.workload.distribution("key-", o.keys)
	o.load.Pause = o.workload.pause
	o.load.Seed = env.Seed
	for _, system := range slices.Repeat(o.systems, o.rounds) {
		if err := env.WithClient(ctx, system, o.spec, o.measure); err != nil {
			return err
		}
	}
	return nil
}

func (o *runOptions) measure(ctx context.Context, t *command.Trial) (err error) {
	mix := o.workload.mix
	mix.ValueSize = o.valueSize
	if mix.Filled {
		t.Logf("writing %d keys", o.keys)
		err = workload.Fill(ctx, t.Client, "key-", o.keys, o.valueSize)
	} else {
		mix.History = check.NewHistory()
	}
	if err == nil && o.fault.Name != fault.None.Name {
		err = t.Settle(ctx)
	}
	if err != nil {
		return err
	}
	epochsBefore, beforeErr := sumEpochs(ctx, t.Cluster)
	result, err := o.runLoad(ctx, t, mix)
	if err := errors.Join(beforeErr, err); err != nil {
		return err
	}
	t.AddGain("throughput", "ops/s", result.PerSecond())
	t.AddDuration("latency p50", result.Percentile(50))
	t.AddDuration("latency p99", result.Percentile(99))
	t.AddDuration("latency max", result.Percentile(100))
	t.AddDuration("longest gap", result.LongestGap())
	t.AddCost("failed", "ops", float64(result.Failed().Count()))
	switch o.fault.Name {
	case fault.None.Name:
		t.Check("no errors", result.Err())
	case fault.CPULoad.Name:
		epochs, err := sumEpochs(ctx, t.Cluster)
		if err != nil {
			return err
		}
		if t.Cluster != nil {
			t.AddLimited("failovers", "partitions", 0, float64(epochs-epochsBefore))
		}
	}
	recovery, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	t.Check("recovery", t.WaitSettled(recovery))
	if mix.History == nil {
		return nil
	}
	verdict := checkHistory(t, mix.History, "history")
	if verdict != nil && !t.System.Linearizable {
		t.Report.Note("%s does not promise linearizability: %v", t.System.Name, verdict)
	} else {
		t.Check("linearizability", verdict)
	}
	return nil
}

// runLoad runs the load, with the fault on the owner of the first key between the margins.
func (o *runOptions) runLoad(ctx context.Context, t *command.Trial, mix workload.Mix) (workload.Result, error) {
	owner, err := t.Owners(ctx)
	if err != nil {
		return workload.Result{}, err
	}
	victim := owner("key-0")
	t.Logf("running workload %s for %v", o.workload.name, o.duration)
	load := workload.Start(ctx, o.load, mix.Func(t.Client))
	if err := cluster.Sleep(ctx, o.margin); err != nil {
		return load.Stop(), err
	}
	t.Logf("injecting fault %s into %s", o.fault.Name, victim.ID)
	heal, err := t.Inject(ctx, o.fault, victim)
	if err == nil {
		err = errors.Join(cluster.Sleep(ctx, o.duration-2*o.margin), heal(ctx), cluster.Sleep(ctx, o.margin))
	}
	return load.Stop(), err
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

// checkHistory returns nil if a history is linearizable and long enough to prove something.
// If the system has broken its promise, it saves the history next to the nodes' directories.
func checkHistory(t *command.Trial, history *check.History, name string) error {
	verdict := history.Check(time.Minute)
	if errors.Is(verdict, check.ErrNotLinearizable) && t.System.Linearizable {
		file := filepath.Join(t.Nodes()[0].Dir, "..", name)
		return errors.Join(fmt.Errorf("%w: see %s.html", verdict, file), history.Save(file))
	}
	if succeeded, _ := history.Counts(); verdict == nil && succeeded < minOperations {
		return fmt.Errorf("%w: %d, want at least %d", errFewOperations, succeeded, minOperations)
	}
	return verdict
}
