package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var formCommand = command.Command{
	Name:    "form",
	Summary: "time until a new cluster is balanced and in sync, and until a joining node holds its share",
	Setup: func(flags command.Flags) command.Run {
		var (
			chosen cluster.System
			spec   cluster.Spec
		)
		flags.System(&chosen, system.Table.Name, "the system to form")
		flags.IntVar(&spec.Nodes, "nodes", 5, "initial number of nodes")
		flags.IntVar(&spec.Partitions, "partitions", 64, "number of partitions")
		joins := flags.Int("joins", 2, "nodes that join afterwards, one after another")
		flags.AtLeast("joins", 0)
		rounds := flags.Int("rounds", 1, "number of clusters")
		kill := flags.Bool("kill", false, "with -system plain, kill a node at the end, and wait until it is replaced")
		healAfter := flags.Duration("heal-after", 0, "HealAfter for -kill; 0 keeps the default")
		return func(ctx context.Context, env *command.Env) (err error) {
			if *kill && (chosen.Name != system.Plain.Name || spec.Nodes < 4) {
				return errors.New("-kill needs the hook and a spare node: use -system plain, and 4 or more -nodes")
			}
			for round := 0; round < *rounds && err == nil; round++ {
				start := time.Now()
				err = env.With(ctx, chosen, spec, func(ctx context.Context, t *command.Trial) error {
					if t.Cluster == nil {
						return fmt.Errorf("%s is not ClusterKit: choose another system", chosen.Name)
					}
					reportFormation(t, time.Since(start))
					if err := reportFormationWork(ctx, t, 0); err != nil {
						return err
					}
					if err := measureJoins(ctx, t, *joins); err != nil || !*kill {
						return err
					}
					return measureHealing(ctx, t, *healAfter)
				})
			}
			if *kill {
				env.Report.Note(
					"After a kill, OnPartitionChange waits for 2 s by default, because the node may restart.")
			}
			if err == nil && *joins > 0 {
				env.Report.AddPercentile(chosen.Name, "join", 99, 3)
			}
			return err
		}
	},
}

func reportFormation(t *command.Trial, took time.Duration) {
	if len(t.Nodes()) == 1 {
		t.AddLimited("formation", "s", 1, took.Seconds())
	} else {
		t.AddCost("formation", "s", took.Seconds())
	}
	if usage, err := cluster.ReadUsage(t.Nodes()); err == nil { // Only Linux has the figure.
		t.AddCost("formation CPU", "s", usage.CPU.Seconds())
	}
}

// reportFormationWork reports what a new cluster has committed, and how often it has failed over a running node.
// markedDown is the number of nodes that the caller has seen going down. The nodes' own lists of failovers omit those
// that interrupted no partition.
func reportFormationWork(ctx context.Context, t *command.Trial, markedDown int) error {
	doc, topologyErr := t.Cluster.Topology(ctx)
	failovers, failoversErr := t.Cluster.CountFailovers(ctx)
	if err := errors.Join(topologyErr, failoversErr); err != nil {
		return err
	}
	t.AddCost("formation, Raft entries", "entries", float64(doc.Cluster.Version)) // A version is a Raft index.
	t.AddLimited("formation, false failovers", "failovers", 0, float64(max(failovers, markedDown)))
	return nil
}

func measureJoins(ctx context.Context, t *command.Trial, joins int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(joins)*controlTimeout)
	defer cancel()
	for range joins {
		start := time.Now()
		if _, err := t.Cluster.StartNode(ctx); err != nil {
			return err
		}
		if err := t.Cluster.WaitFormed(ctx); err != nil {
			return err
		}
		t.AddCost("join", "s", time.Since(start).Seconds())
		if t.System.Name == system.Plain.Name {
			share := countReplicas(t.Cluster) / len(t.Nodes())
			if err := reportHook(ctx, t, "join", start, share); err != nil {
				return err
			}
		}
	}
	return nil
}
