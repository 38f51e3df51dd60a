package scenario

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// The metrics that show whether the nodes have used group commit: it needs a busy CPU, and it saves syncs.
const (
	syncsMetric       = "syncs per write"
	utilizationMetric = "CPU utilization"
)

// groupCommitOptions describes a comparison of a table with and without group commit.
type groupCommitOptions struct {
	runOptions
	nodes  []int
	rounds int
}

var groupCommitCommand = command.Command{
	Name:    "group-commit",
	Summary: "compare writes with and without group commit, on a busy CPU and with spare CPU time",
	Setup: func(flags command.Flags) command.Run {
		o := groupCommitOptions{runOptions: runOptions{prefix: "key-", valueSize: 100}}
		flags.Numbers(&o.nodes, "nodes", "3,5", "numbers of nodes")
		flags.Numbers(&o.callers, "callers", "4,64", "numbers of callers in a closed loop")
		flags.Numbers(&o.rates, "rate", "1000", "writes per second in an open loop")
		flags.IntVar(&o.keys, "keys", 10_000, "number of keys")
		flags.IntVar(&o.rounds, "rounds", 4, "number of rounds; each round deploys both systems in every size")
		flags.DurationVar(&o.duration, "duration", 4*time.Second, "length of each load")
		return o.compare
	},
}

// compare reverses the order of the systems after each round, so that a drift in the machine's speed affects both.
func (o *groupCommitOptions) compare(ctx context.Context, env *command.Env) error {
	if runtime.GOOS != "linux" {
		return errors.New("nodes use group commit only on Linux: run this subcommand there")
	}
	systems := []cluster.System{system.TableNoUring, system.TableNoGroupCommit}
	for range o.rounds {
		for _, nodes := range o.nodes {
			for _, s := range systems {
				if err := env.WithClient(ctx, s, cluster.Spec{Nodes: nodes, Partitions: 16}, o.measure); err != nil {
					return err
				}
			}
		}
		slices.Reverse(systems)
	}
	if err := env.Report.FailedChecks(); err != nil {
		return err // A load with failed writes lacks some samples.
	}
	o.summarize(env.Report)
	return nil
}

// writeLoads returns the loads of one cluster. The open loops come first, so that they do not run next to the
// compactions that a saturating load leaves behind.
func (o *groupCommitOptions) writeLoads(nodes int, seed uint64) []load {
	kinds := workload.Kinds()
	write := kinds[slices.IndexFunc(kinds, func(k workload.Kind) bool { return k.Name == "write" })]
	loads := o.loads(write, seed)
	for i := range loads {
		loads[i].name = fmt.Sprintf("%d nodes, %s", nodes, loads[i].name)
	}
	return slices.Concat(loads[len(o.callers):], loads[:len(o.callers)])
}

// measure runs all loads on one deployment.
func (o *groupCommitOptions) measure(ctx context.Context, t *command.Trial) error {
	loads := o.writeLoads(len(t.Nodes()), t.Seed)
	if err := errors.Join(loads[0].kind.Data.Load(ctx, loads[0].plan, t.Client), t.Settle(ctx)); err != nil {
		return err
	}
	for _, l := range loads {
		before, beforeErr := countLogWork(ctx, t.Nodes())
		utilization := report.MeasureUtilization()
		_, err := l.measure(ctx, t)
		percent := 100 * utilization()
		after, afterErr := countLogWork(ctx, t.Nodes())
		if err := errors.Join(beforeErr, err, afterErr); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		t.AddCost(l.name+": "+utilizationMetric, "%", percent)
		t.AddCost(l.name+": "+syncsMetric, "", (after.syncs-before.syncs)/(after.writes-before.writes))
	}
	return nil
}

// logWork has the counters of all nodes together.
type logWork struct{ syncs, writes float64 }

func countLogWork(ctx context.Context, nodes []*cluster.Node) (total logWork, _ error) {
	for _, n := range nodes {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return total, err
		}
		total.syncs += metrics["clusterkit_replica_fsync_duration_seconds_count"]
		total.writes += metrics["clusterkit_table_requests_total"] // The loads only write.
	}
	return total, nil
}

// summarize adds a table with one row for each load.
func (o *groupCommitOptions) summarize(results *report.Report) {
	on, off := system.TableNoUring.Name, system.TableNoGroupCommit.Name
	table := report.Table{{
		"load", "writes/s", "p50", "p99", "CPU time per write", "syncs per write, on / off", "CPU in use, on / off",
	}}
	for _, nodes := range o.nodes {
		for _, l := range o.writeLoads(nodes, 0) {
			results.Headlines = append(results.Headlines, l.name+": throughput")
			row := []string{l.name}
			for _, metric := range []string{"throughput", "p50", "p99", "CPU per operation"} {
				row = append(row, results.Ratios(on, off, l.name+": "+metric).Summary())
			}
			medians := func(metric string) string {
				with, without := results.Find(on, l.name+": "+metric), results.Find(off, l.name+": "+metric)
				return report.Number(with.Median()) + " / " + report.Number(without.Median())
			}
			table = append(table, append(row, medians(syncsMetric), medians(utilizationMetric)+" %"))
		}
	}
	results.Note("The first four figures are ratios of group commit on to off: the median of the rounds, and their "+
		"range. Where group commit works, it saves syncs. It starts only on a busy CPU.\n\n%s", table)
}
