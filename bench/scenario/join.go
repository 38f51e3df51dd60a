package scenario

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// joinRecordSize is the size of a value in bytes.
	joinRecordSize = 1000
	// joinMargin is how long the writes run before and after the join.
	joinMargin = 3 * time.Second
)

type joinOptions struct {
	command.Rounds
	megabytes int
	rate      float64
}

// joinCommand counts its times from the start of the new node's process. It fails if a write fails or is lost, or if
// the leader suspends a node. Its plot comes from each node's own count of the requests that it has served.
var joinCommand = command.Command{
	Name:    "join",
	Summary: "time until a new node takes its share of a loaded table's requests, and how much that slows writes",
	Setup: func(flags command.Flags) command.Run {
		var o joinOptions
		flags.Rounds(&o.Rounds, "table")
		flags.IntVar(&o.megabytes, "megabytes", 300, "size of the table, which has records of 1 kB")
		flags.Float64Var(&o.rate, "rate", 1000, "writes that the client starts per second")
		return func(ctx context.Context, env *command.Env) error {
			if o.Spec.Partitions <= o.Spec.Nodes {
				return errors.New("the new node would get no primary: use more -partitions than -nodes")
			}
			return o.Run(ctx, env, o.measure)
		}
	},
}

// measure adds one node under writes at a fixed rate. Each write has a new key, so that a lost one shows.
func (o *joinOptions) measure(ctx context.Context, t *command.Trial) error {
	if t.Cluster == nil {
		return fmt.Errorf("%s is not ClusterKit: choose a system with a table", t.System.Name)
	}
	if err := o.fill(ctx, t); err != nil {
		return err
	}
	epochsBefore, err := sumEpochs(ctx, t.Cluster)
	if err != nil {
		return err
	}
	var written check.Acknowledged
	config := workload.Config{
		Workers: openLoopWorkers, Rate: o.rate, Warmup: loadWarmup, Seed: t.Seed,
		// The new keys lie between the old ones, so they reach every part of a running copy.
		Keys: func(op *workload.Op) string {
			return fmt.Sprintf("key-%d-%d", op.Rand.IntN(o.records()), op.Sequence)
		},
	}
	writes := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		return written.Write(ctx, t.Client.Set, op.Key, workload.Value(op.Sequence, joinRecordSize))
	})
	defer writes.Stop()
	stopScraping := startScraping(ctx, t.Cluster)
	defer stopScraping()
	_ = cluster.Sleep(ctx, loadWarmup+joinMargin) // The next call reports a cancellation.

	start, end, err := o.addNode(ctx, t)
	if err != nil {
		return err
	}
	_ = cluster.Sleep(ctx, joinMargin) // sumEpochs reports a cancellation.
	scraped, result := stopScraping(), writes.Stop()
	epochs, err := sumEpochs(ctx, t.Cluster)
	if err != nil {
		return err
	}
	t.AddCost("scale-out: changes of primary", "changes", float64(epochs-epochsBefore))
	t.AddDuration("scale-out: median write before", result.Between(result.From, start).Percentile(50))
	t.AddDuration("scale-out: median write during", result.Between(start, end).Percentile(50))
	reportSuspensions(t, scraped.countSuspensions())
	t.Check("scale-out: no failed writes", result.Err())
	t.Check("scale-out: no lost writes", verifyAcknowledged(ctx, t, &written))
	return plotShares(t, scraped, start, end)
}

func (o *joinOptions) records() int { return o.megabytes * (1e6 / joinRecordSize) }

// fill loads the table. It then waits for the compactions, which would slow the writes before the join.
func (o *joinOptions) fill(ctx context.Context, t *command.Trial) error {
	t.Logf("%s: writing %d MB", t.System.Name, o.megabytes)
	key := func(i int) string { return "key-" + strconv.Itoa(i) }
	if err := workload.Preload(ctx, t.Client, o.records(), joinRecordSize, key); err != nil {
		return err
	}
	t.AddCost("scale-out: size of the table", "MB", float64(o.megabytes))
	if err := waitUntilIdle(ctx, t.Nodes()); err != nil {
		return err
	}
	return t.Settle(ctx)
}

// waitUntilIdle waits for a second in which the nodes use little CPU time. Only Linux has that figure, so other systems
// do not wait.
func waitUntilIdle(ctx context.Context, nodes []*cluster.Node) error {
	const idlePercent = 10
	if runtime.GOOS != "linux" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	return cluster.Poll(ctx, "idle nodes", func() error {
		costs, err := cluster.MeasureCosts(nodes, func() error { return cluster.Sleep(ctx, time.Second) })
		if err == nil && slices.Max(costs.CPU) > idlePercent {
			return fmt.Errorf("they use %.0f %% of a core", costs.CPU)
		}
		return err
	})
}

// addNode starts a node, and reports when it reaches each stage of its join, as the Raft leader sees it.
func (o *joinOptions) addNode(ctx context.Context, t *command.Trial) (start, end time.Time, err error) {
	const timeoutPerMegabyte = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout+time.Duration(o.megabytes)*timeoutPerMegabyte)
	defer cancel()
	leader, err := t.Cluster.Leader(ctx)
	if err != nil {
		return start, end, err
	}
	watcher := cluster.Watch(ctx, []*cluster.Node{leader})
	defer watcher.Stop()
	start = time.Now()
	added, err := t.Cluster.StartNode(ctx)
	if err != nil {
		return start, end, err
	}
	for _, stage := range []struct {
		name      string
		isReached func(cluster.Views) bool
	}{
		{"first primary", hasPrimaries(added, 1)},
		{"share of the primaries", hasPrimaries(added, o.Spec.Partitions/len(t.Nodes()))},
		{"balanced and in sync", cluster.Views.Settled},
	} {
		if err := watcher.Wait(ctx, "the stage "+strconv.Quote(stage.name), stage.isReached); err != nil {
			return start, end, err
		}
		end = time.Now()
		t.Logf("%s: %s after %.2f s", t.System.Name, stage.name, end.Sub(start).Seconds())
		t.AddCost("scale-out: "+stage.name, "s", end.Sub(start).Seconds())
	}
	return start, end, nil
}

// hasPrimaries returns the condition that a node is the primary of at least count partitions.
func hasPrimaries(n *cluster.Node, count int) func(cluster.Views) bool {
	return func(v cluster.Views) bool {
		return v.All(func(doc *api.Document) bool {
			primaries, _ := cluster.Loads(doc)
			return primaries[n.ID] >= count
		})
	}
}

// reportSuspensions fails the run for any suspension, because no node has a fault.
func reportSuspensions(t *command.Trial, count float64) {
	t.AddCost("scale-out: suspensions", "suspensions", count)
	var err error
	if count > 0 {
		err = fmt.Errorf("got %v, although no node has a fault: search the logs for event=suspension", count)
	}
	t.Check("scale-out: no suspensions", err)
}

func plotShares(t *command.Trial, scraped scrapes, start, end time.Time) error {
	plot := report.Plot{
		Title:        "Requests through a join: " + t.System.Name,
		X:            "seconds since the new node started; the join lasts for the shaded time",
		Y:            "share of the requests, %",
		ShadeUntil:   end.Sub(start).Seconds(),
		ColorByLabel: true,
	}
	for _, n := range t.Nodes() {
		points := scraped.shares(n.ID, start)
		if len(points) == 0 {
			return errors.New("the nodes have reported no requests in time: use a table, and an idle machine")
		}
		t.AddCurve(plot, n.ID, points)
	}
	return nil
}
