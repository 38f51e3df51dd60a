package tables

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/fault"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// Overload offers a slow Method twice the calls that it can serve, and then 40 % of them.
// Each call has a timeout of 250 ms.
var Overload = define("overload", "measure goodput at twice the capacity, and the recovery afterwards",
	options{system: system.TableEmbedded.Name, keys: 1, workers: 64, duration: 10 * time.Second}, measureOverload)

func measureOverload(ctx context.Context, t *trial) error {
	if t.System.Name != system.TableEmbedded.Name {
		return errors.New("the nodes of this system have no counters: use -system " + system.TableEmbedded.Name)
	}
	if err := t.Settle(ctx); err != nil {
		return err
	}
	owner, err := t.Owners(ctx)
	if err != nil {
		return err
	}
	caller := cluster.Running(t.Nodes(), owner("counter-0"))
	if len(caller) == 0 {
		return errors.New("no node is a follower: use more -nodes")
	}
	plan := workload.Plan{Config: t.load(), Kind: cluster.BySlowMethod, Prefix: "counter-", KeyCount: t.keys}
	capacity, err := system.RunInNode(ctx, caller[0], plan)
	if err != nil {
		return err
	}
	plan.Timeout = 250 * time.Millisecond
	plan.Rate = 2 * capacity.PerSecond
	plan.Workers = int(2 * plan.Rate * plan.Timeout.Seconds()) // no call waits for a worker
	goodput, err := system.RunInNode(ctx, caller[0], plan)
	if err != nil {
		return err
	}
	plan.Rate = 0.4 * capacity.PerSecond
	plan.Warmup = 2 * time.Second
	plan.Duration = 2 * time.Second
	recovered, err := system.RunInNode(ctx, caller[0], plan)
	if err != nil {
		return err
	}
	t.AddGain("capacity", "ops/s", capacity.PerSecond)
	t.AddGain("goodput at twice the capacity", "% of capacity", 100*goodput.PerSecond/capacity.PerSecond)
	t.AddGain("successful calls from 2 s to 4 s after the overload", "%", 100*recovered.PerSecond/plan.Rate)
	return nil
}

// SlowFollower pauses one node for 100 ms in every 300 ms, and writes 1,000 times per second to the
// keys that the other nodes own. It ignores the first 3 s, in which a system may exclude the node.
var SlowFollower = define("slow-follower", "measure write latency while a follower keeps stalling",
	options{keys: 10_000, valueSize: 100, duration: 5 * time.Second}, measureSlowFollower)

func measureSlowFollower(ctx context.Context, t *trial) error {
	if err := t.fill(ctx); err != nil {
		return err
	}
	follower, keys, err := chooseFollower(ctx, t)
	if err != nil {
		return err
	}
	config := t.load()
	config.Workers = bulkWorkers
	config.Rate = 1000
	config.Warmup = 3 * time.Second
	config.Keys = func(op *workload.Op) string { return keys[op.Rand.IntN(len(keys))] }
	t.Logf("writing with all nodes healthy")
	healthy := workload.Run(ctx, config, t.writes())
	t.Logf("writing while %s stalls", follower.ID)
	heal, err := t.Inject(ctx, fault.Stall(100*time.Millisecond, 300*time.Millisecond), follower)
	if err != nil {
		return err
	}
	stalled := workload.Run(ctx, config, t.writes())
	t.AddDuration("write p99, healthy", healthy.Percentile(99))
	t.AddDuration("write p99, stalled", stalled.Percentile(99))
	t.AddCost("stalled / healthy", "×", stalled.Percentile(99).Seconds()/healthy.Percentile(99).Seconds())
	t.Check("no errors", errors.Join(healthy.Err(), stalled.Err()))
	return heal(ctx)
}

// chooseFollower returns a node and the keys that it does not own. It prefers the last node,
// because the first one usually leads the control plane.
func chooseFollower(ctx context.Context, t *trial) (*cluster.Node, []string, error) {
	owner, err := t.Owners(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, n := range slices.Backward(t.Nodes()) {
		var keys []string
		for i := range t.keys {
			if owner(key(i)) != n {
				keys = append(keys, key(i))
			}
		}
		if len(keys) > 0 {
			return n, keys, nil
		}
	}
	return nil, nil, errors.New("no node is a follower: use more -nodes")
}

// Watchers makes the client that holds the watches write too. It reports a client that the watches
// block as a low throughput, and does not fail.
var Watchers = define("watchers", "measure what watches cost the writes of the same client",
	options{
		keys: 10_000, valueSize: 100, workers: 64, duration: 5 * time.Second,
		watchers: 10_000, watchedKeys: 10_000,
	}, measureWatchers)

func measureWatchers(ctx context.Context, t *trial) error {
	watcher, err := feature[cluster.KeyWatcher](t)
	if err != nil {
		return err
	}
	if err := t.fill(ctx); err != nil {
		return err
	}
	config := t.load()
	config.Timeout = time.Second
	t.Logf("writing without watches")
	unwatched := workload.Run(ctx, config, t.writes())

	t.Logf("starting %d watches", t.watchers)
	var watches sync.WaitGroup
	defer watches.Wait()
	watching, stop := context.WithCancel(ctx)
	defer stop()
	var established, events, watchErrors atomic.Int64
	allEstablished := make(chan time.Duration, 1)
	began := time.Now()
	watches.Go(func() {
		for i := range t.watchers {
			watches.Go(func() {
				first := true
				for _, err := range watcher.Watch(watching, key(i%min(t.watchedKeys, t.keys))) {
					switch {
					case err != nil:
						watchErrors.Add(1)
					case !first:
						events.Add(1)
					default:
						first = false
						if established.Add(1) == int64(t.watchers) {
							allEstablished <- time.Since(began)
						}
					}
				}
			})
		}
	})
	// The probe reads, so that it wakes no watch.
	probe := config
	probe.Rate = 200
	reads := workload.Mix{Reads: 1, Filled: true}.Func(t.Client)
	starting := workload.Run(ctx, probe, reads)
	if err := waitForCount(ctx, "the watches to start", &established, t.watchers); err != nil {
		return err
	}
	t.AddDuration("start of all watches", <-allEstablished)
	t.AddDuration("read p99 while they start", starting.Percentile(99))
	idle := workload.Run(ctx, probe, reads)
	t.AddDuration("read p99 while they are idle", idle.Percentile(99))
	t.Logf("writing with watches")
	watched := workload.Run(ctx, config, t.writes())
	t.AddGain("notifications", "events/s", float64(events.Load())/t.duration.Seconds())
	t.AddCost("errors of watches", "errors", float64(watchErrors.Load()))
	t.AddCost("failed reads", "ops", float64(starting.Failed().Count()+idle.Failed().Count()))
	t.AddDuration("write p99 without watches", unwatched.Percentile(99))
	t.AddDuration("write p99 with watches", watched.Percentile(99))
	t.AddGain("writes without watches", "ops/s", unwatched.PerSecond())
	t.AddGain("writes with watches", "ops/s", watched.PerSecond())
	t.AddGain("with / without", "×", watched.PerSecond()/unwatched.PerSecond())
	t.AddCost("failed writes", "ops", float64(unwatched.Failed().Count()+watched.Failed().Count()))
	return nil
}
