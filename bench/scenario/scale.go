package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// scalePartitions is the number of partitions at every size.
const scalePartitions = 256

type scaleOptions struct {
	sizes           []int
	together, kills int
	idle            time.Duration
}

// scaleCommand measures nodes that store no data. They share this machine's cores, so an event that every node must
// apply takes longer than on separate machines. With -virtual, it runs bench/virtual instead of real processes.
var scaleCommand = command.Command{
	Name:    "scale",
	Summary: "formation, idle cost, join and failover in clusters of 10, 30 and 100 plain nodes",
	Setup: func(flags command.Flags) command.Run {
		var o scaleOptions
		flags.Numbers(&o.sizes, "nodes", "10,30,100", "cluster sizes")
		flags.IntVar(&o.together, "together", 2*runtime.NumCPU(), "nodes that start at the same time")
		flags.IntVar(&o.kills, "kills", 10, "nodes to kill in each cluster: the leader and a follower in turn")
		flags.AtLeast("kills", 0)
		flags.DurationVar(&o.idle, "idle", 15*time.Second, "length of the idle measurement; 0 skips it")
		flags.AtLeast("idle", 0)
		virtual := flags.Bool("virtual", false, "start up to 1,000 nodes together, in one process and in virtual time")
		return func(ctx context.Context, env *command.Env) error {
			if slices.Min(o.sizes) < 3 {
				return errors.New("-nodes contains a size below 3: use larger clusters")
			}
			measure := o.measureSize
			if *virtual {
				measure = o.measureInVirtualTime
			}
			for _, nodes := range o.sizes {
				if err := measure(ctx, env, nodes); err != nil {
					return fmt.Errorf("%d nodes: %w", nodes, err)
				}
			}
			return nil
		}
	},
}

func (o scaleOptions) measureInVirtualTime(ctx context.Context, env *command.Env, nodes int) error {
	env.Logf("running %d nodes in virtual time", nodes)
	return runVirtual(ctx, env, "-nodes", strconv.Itoa(nodes), "-partitions", strconv.Itoa(scalePartitions),
		"-kills", strconv.Itoa(o.kills), "-idle", o.idle.String())
}

// runVirtual runs the program bench/virtual, and adds its results to the report.
func runVirtual(ctx context.Context, env *command.Env, args ...string) error {
	program, buildErr := cluster.Build(ctx, "bench/virtual")
	dir, dirErr := env.TempDir("virtual")
	if err := cmp.Or(buildErr, dirErr); err != nil {
		return err
	}
	cmd := cluster.Command(ctx, program, append(args, "-dir", dir)...)
	cmd.Env = append(cmd.Env, "GOTMPDIR="+dir) // Package clustertest keeps the nodes' data there.
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, output)
	}
	results, err := report.Load(filepath.Join(dir, "report.json"))
	if err != nil {
		return err
	}
	env.Report.Merge(results)
	return os.RemoveAll(dir)
}

// scaleRun measures one cluster size.
type scaleRun struct {
	scaleOptions
	*command.Trial
	nodes int
}

func (o scaleOptions) measureSize(ctx context.Context, env *command.Env, nodes int) error {
	ctx, cancel := context.WithTimeout(ctx, o.idle+time.Duration(o.kills+3)*controlTimeout)
	defer cancel()
	start := time.Now()
	// With more than one thread each, a hundred processes would all search every core for work.
	spec := cluster.Spec{Nodes: 3, Partitions: scalePartitions, Env: map[string]string{"GOMAXPROCS": "1"}}
	return env.With(ctx, system.Plain, spec, func(ctx context.Context, t *command.Trial) error {
		t.System.Name = fmt.Sprintf("%d nodes", nodes) // each size has its own rows in the report
		return (&scaleRun{o, t, nodes}).measure(ctx, start)
	})
}

func (r *scaleRun) measure(ctx context.Context, start time.Time) error {
	formed, growErr := r.grow(ctx, r.nodes)
	usage, usageErr := cluster.ReadUsage(r.Nodes())
	status, statusErr := system.WaitPlain(ctx, r.Nodes()[0], func(system.PlainStatus) bool { return true })
	if err := cmp.Or(growErr, usageErr, statusErr); err != nil {
		return err
	}
	r.AddCost("formation", "s", formed.Sub(start).Seconds())
	r.AddCost("formation CPU", "s", usage.CPU.Seconds())
	if err := cmp.Or(reportFormationWork(ctx, r.Trial, status.MarkedDown), r.measureIdle(ctx)); err != nil {
		return err
	}
	start = time.Now()
	joined, err := r.grow(ctx, r.nodes+1)
	if err != nil {
		return err
	}
	r.AddCost("join", "s", joined.Sub(start).Seconds())
	return r.measureFailovers(ctx)
}

// grow starts nodes in batches up to the given size, and returns when the cluster became settled.
func (r *scaleRun) grow(ctx context.Context, size int) (time.Time, error) {
	c := r.Cluster
	for count := len(c.Nodes()) + 1; count <= size; count++ {
		_, err := c.StartNode(ctx)
		if err == nil && count%r.together == 0 {
			_, err = system.WaitPlain(ctx, c.Nodes()[0], func(s system.PlainStatus) bool { return s.Active == count })
		}
		if err != nil {
			return time.Time{}, err
		}
	}
	return system.WaitPlainSettled(ctx, c.Nodes())
}

func (r *scaleRun) measureIdle(ctx context.Context) error {
	if r.idle == 0 {
		return nil
	}
	// Gossip keeps spreading the joins for about a second per node.
	quiet := max(quietPeriod, time.Duration(r.nodes)*time.Second)
	r.Logf("waiting %v, then measuring the idle nodes for %v", quiet, r.idle)
	r.Cluster.CloseIdleConnections()
	if err := cluster.Sleep(ctx, quiet); err != nil {
		return err
	}
	before, beforeErr := loopbackBytes()
	costs, err := cluster.MeasureCosts(r.Nodes(), func() error { return cluster.Sleep(ctx, r.idle) })
	after, afterErr := loopbackBytes()
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return err
	}
	r.AddCost("idle CPU", "% of a core", costs.CPU...)
	r.AddCost("idle memory", "MB", costs.Resident...)
	r.AddCost("idle private memory", "MB", costs.Private...)
	r.AddCost("idle traffic per node", "bytes/s", (after-before)/r.idle.Seconds()/float64(r.nodes))
	return nil
}

// loopbackBytes returns the bytes that all programs have sent over loopback, including headers.
func loopbackBytes() (float64, error) {
	text, err := os.ReadFile("/sys/class/net/lo/statistics/tx_bytes")
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
}

// measureFailovers kills the leader and a follower in turn. Each survivor contributes one sample per kill.
func (r *scaleRun) measureFailovers(ctx context.Context) error {
	c := r.Cluster
	kills := min(r.kills, r.nodes)
	for i := range kills {
		victim, err := c.Leader(ctx)
		if err != nil {
			return err
		}
		metric := "failover of the leader"
		if i%2 == 1 {
			metric = "failover of a follower"
			victim = c.Running(victim)[i*r.nodes/kills]
		}
		r.Logf("killing %s", victim.ID)
		delays, err := timeKill(ctx, r.Trial, victim)
		if err != nil {
			return err
		}
		r.AddCost(metric, "ms", delays...)
		if err := victim.Start(); err != nil {
			return err
		}
		if _, err := system.WaitPlainSettled(ctx, c.Nodes()); err != nil {
			return err
		}
	}
	return nil
}
