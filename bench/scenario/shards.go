package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	shardsProgram = "bench/shards"
	// These are the two versions of shardsProgram, and the systems of the report.
	withRoutes, withFunctions = "routes", "functions"

	shardsBatchMetric = "shards: samples in batches of 1,000"
	shardsCallMetric  = "shards: single calls to another node"
	// shardsBeyondMetric follows the size of the state in the name of a metric.
	shardsBeyondMetric = ": pause beyond Save, transfer and Load"

	// These are the targets for the gain of functions over routes, and for the pause of a move in milliseconds.
	minBatchGain, minCallGain, maxMovePause = 3, 2, 50

	shardsSeries, shardsBatch, shardsPushers = 10_000, 1000, 12
)

// shardsCommand compares two versions of an ingester on three nodes, with 32 partitions and two copies of each.
var shardsCommand = command.Command{
	Name:    "shards",
	Summary: "batches and single calls with functions and with routes, and the pause when a state in memory moves",
	Setup: func(flags command.Flags) command.Run {
		var s shards
		flags.IntVar(&s.rounds, "rounds", 3, "number of rounds; each round deploys both versions again")
		flags.DurationVar(&s.duration, "duration", 2*time.Second, "length of each load")
		flags.IntVar(&s.moves, "moves", 5, "number of moves for each size")
		flags.Numbers(&s.kilobytes, "kilobytes", "1,100000", "sizes of the state that moves")
		return s.run
	},
}

type shards struct {
	rounds, moves int
	duration      time.Duration
	kilobytes     []int
}

func (s *shards) run(ctx context.Context, env *command.Env) error {
	for round := 1; round <= s.rounds; round++ {
		if err := deployShards(ctx, env, withRoutes, s.measureBatches); err != nil {
			return err
		}
		steps := []command.Measure{s.measureBatches, s.measureCalls}
		if round == s.rounds { // A large state would disturb the loads.
			steps = append(steps, s.measureMoves)
		}
		if err := deployShards(ctx, env, withFunctions, steps...); err != nil {
			return err
		}
	}
	env.Report.AddAdvantage(withFunctions, withRoutes, shardsBatchMetric, minBatchGain)
	env.Report.AddAdvantage(withFunctions, withRoutes, shardsCallMetric, minCallGain)
	return nil
}

// deployShards starts one version of shardsProgram, and runs the steps on it.
func deployShards(ctx context.Context, env *command.Env, version string, steps ...command.Measure) error {
	spec := cluster.Spec{Nodes: 3, Partitions: 32, Replicas: 2}
	spec.Env = system.LeaseEnv(1500 * time.Millisecond) // The loads saturate the machine.
	spec.Prepare = func(n *cluster.Node) error {
		n.Args = append(n.Args, version)
		return nil
	}
	deployed := system.Program(cluster.System{Name: version, Durability: "the primary's memory"}, shardsProgram)
	return env.With(ctx, deployed, spec, func(ctx context.Context, t *command.Trial) error {
		for _, n := range t.Nodes() {
			if err := waitForShards(ctx, n); err != nil {
				return err
			}
		}
		for _, step := range steps {
			if err := step(ctx, t); err != nil {
				return fmt.Errorf("%s: %w", version, err)
			}
		}
		return nil
	})
}

func waitForShards(ctx context.Context, n *cluster.Node) error {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	return cluster.Poll(ctx, n.ID+" to reach all partitions", func() error {
		return n.Do(ctx, http.MethodGet, cluster.KV, "/total", nil, nil)
	})
}

func seriesName(i int) string { return fmt.Sprintf("tenant-%d/metric-%d", i%10, i/10) }

// measureBatches pushes batches to all nodes over HTTP, and checks that the cluster has each sample once.
func (s *shards) measureBatches(ctx context.Context, t *command.Trial) error {
	rng := rand.New(rand.NewPCG(t.Seed, 0)) //#nosec G404 -- reproducible load
	batches := make([]cluster.Text, 100)
	for i := range batches {
		var lines strings.Builder
		for range shardsBatch {
			lines.WriteString(seriesName(rng.IntN(shardsSeries)) + " 1\n")
		}
		batches[i] = cluster.Text(lines.String())
	}
	nodes := t.Nodes()
	config := workload.Config{Workers: shardsPushers, Duration: loadWarmup + s.duration}
	result := workload.Run(ctx, config, func(ctx context.Context, op *workload.Op) error {
		batch := batches[op.Sequence%len(batches)]
		return nodes[op.Worker%len(nodes)].Do(ctx, http.MethodPost, cluster.KV, "/push", batch, nil)
	})
	var total int
	totalErr := nodes[0].Do(ctx, http.MethodGet, cluster.KV, "/total", nil, &total)
	if err := errors.Join(result.Err(), totalErr); err != nil {
		return err
	}
	rate := shardsBatch * result.CompletedBetween(result.From.Add(loadWarmup), result.To).PerSecond()
	t.Logf("%s: %s samples/s", t.System.Name, report.Number(rate))
	t.AddGain(shardsBatchMetric, "samples/s", rate)
	var miscounted error
	if pushed := shardsBatch * result.Count(); total != pushed {
		miscounted = fmt.Errorf("the total is %d after %d samples", total, pushed)
	}
	t.Check("shards: each sample counts once", miscounted)
	return nil
}

// measureCalls lets the first node call the two others, through a route and through a function. Both update the same
// state in the same cluster, and their callers run inside the node, so only the way of the call differs.
func (s *shards) measureCalls(ctx context.Context, t *command.Trial) error {
	ctx, cancel := context.WithTimeout(ctx, 2*s.duration+controlTimeout)
	defer cancel()
	calls := workload.Calls{Callers: defaultCallers, Warmup: loadWarmup, Duration: s.duration}
	for i := range shardsSeries {
		calls.Keys = append(calls.Keys, seriesName(i))
	}
	for _, way := range []struct{ system, path string }{
		{withRoutes, "/calls/route"}, {withFunctions, "/calls/function"},
	} {
		var summary workload.Summary
		if err := t.Nodes()[0].Do(ctx, http.MethodPost, cluster.KV, way.path, calls, &summary); err != nil {
			return err
		}
		if summary.Failed > 0 {
			return fmt.Errorf("%s: %d calls have failed: %s", way.path, summary.Failed, summary.Error)
		}
		t.Logf("%s: %s calls/s", way.system, report.Number(summary.PerSecond))
		metric := report.Metric{Name: shardsCallMetric, Unit: "calls/s", HigherIsBetter: true}
		t.Report.Add(way.system, metric, summary.PerSecond)
	}
	return nil
}

// measureMoves moves the primary role of one partition back and forth between its two replicas.
func (s *shards) measureMoves(ctx context.Context, t *command.Trial) error {
	var touches int64
	for _, kilobytes := range s.kilobytes {
		name := fmt.Sprintf("shards: %d kB", kilobytes)
		if kilobytes%1000 == 0 {
			name = fmt.Sprintf("shards: %d MB", kilobytes/1000)
		}
		t.Logf("%s: moving a partition", name)
		for range s.moves {
			pause, err := timeMove(ctx, t.Cluster, workload.Touch{Key: "moving", Bytes: 1000 * kilobytes}, &touches)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			t.AddDuration(name+": pause", pause.Total)
			t.AddDuration(name+": in Save or Load", pause.Copying)
			t.AddDuration(name+": between Save and Load", pause.Between)
			t.AddLimited(name+shardsBeyondMetric, "ms", maxMovePause, milliseconds(pause.Beyond))
		}
	}
	return nil
}

// timeMove makes the follower of a key's partition its primary, while one caller on the third node keeps changing the
// state. touches counts these calls, and it is an error if one fails, or if the state loses one.
func timeMove(
	ctx context.Context, c *cluster.Cluster, touch workload.Touch, touches *int64,
) (workload.Pause, error) {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	isCalm := func(v cluster.Views) bool { return v.Agree() && v.Healthy() && v.NoMoves() }
	err := c.Wait(ctx, "all moves to end", isCalm)
	p, locateErr := c.Locate(ctx, touch.Key)
	if err := errors.Join(err, locateErr); err != nil {
		return workload.Pause{}, err
	}
	others := c.Running(c.Node(p.PrimaryNode))
	i := slices.IndexFunc(others, func(n *cluster.Node) bool { return slices.Contains(p.ReplicaNodes, n.ID) })
	if i < 0 || len(others) != 2 {
		return workload.Pause{}, fmt.Errorf("a node has exited, or %s has no follower: see the logs", p.ID)
	}
	follower, third := others[i], others[1-i]

	var touched workload.Touched
	call := func() error {
		touched = workload.Touched{}
		if err := third.Do(ctx, http.MethodPost, cluster.KV, "/touch", touch, &touched); err != nil {
			return err
		}
		if *touches++; touched.Count != *touches {
			return fmt.Errorf("the state has counted %d of %d calls", touched.Count, *touches)
		}
		return nil
	}
	if err := call(); err != nil { // It gives the state its size.
		return workload.Pause{}, err
	}
	err = workload.ForEach(ctx, 2, 2, func(ctx context.Context, task int) (err error) {
		if task == 1 {
			return c.Post(ctx, "/partitions/"+p.ID+"/move", map[string]string{"to": follower.ID})
		}
		for err = call(); err == nil && !touched.Moved && ctx.Err() == nil; {
			err = call()
		}
		return err
	})
	return touched.Pause(), err
}
