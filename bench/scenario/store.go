package scenario

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	storeInsideMetric   = "own store: writes inside the nodes"
	storeOverHTTPMetric = "own store: writes over HTTP"

	// These are the targets for the gain of package store over a store that is written by hand.
	minStoreWriteGain, minStoreRestartGain = 5, 25

	storeKeys, storeCallersPerNode = 30_000, 21
)

// storeCommand compares the batches of package store with one HTTP request for each change and follower. The rolling
// restart runs under load in virtual time, and each of the 16 partitions takes 3 s to copy. Every run checks that each
// replica has every acknowledged write.
var storeCommand = command.Command{
	Name:    "store",
	Summary: "writes per second and a rolling restart, with package store and with Write and Replicate",
	Setup: func(flags command.Flags) command.Run {
		rounds := flags.Int("rounds", 3, "number of rounds; each round deploys both systems again")
		duration := flags.Duration("duration", 2*time.Second, "length of each load")
		return func(ctx context.Context, env *command.Env) error { return compareStores(ctx, env, *rounds, *duration) }
	},
}

func compareStores(ctx context.Context, env *command.Env, rounds int, duration time.Duration) error {
	systems := []cluster.System{system.StoreByHand, system.Store}
	// The loads saturate the machine, and a false failover would fail their writes.
	spec := cluster.Spec{Nodes: 3, Partitions: 16, Env: system.LeaseEnv(1500 * time.Millisecond)}
	measure := func(ctx context.Context, t *command.Trial) error { return measureStore(ctx, t, duration) }
	for range rounds {
		for _, s := range systems {
			if err := env.With(ctx, s, spec, measure); err != nil {
				return err
			}
		}
	}
	for _, s := range systems {
		env.Logf("restarting %s in virtual time", s.Name)
		if err := runVirtual(ctx, env, "-roll", s.Name); err != nil {
			return err
		}
	}
	library, byHand := system.Store.Name, system.StoreByHand.Name
	env.Report.AddAdvantage(library, byHand, storeInsideMetric, minStoreWriteGain)
	env.Report.AddAdvantage(library, byHand, system.RollingRestartMetric, minStoreRestartGain)
	return nil
}

func measureStore(ctx context.Context, t *command.Trial, duration time.Duration) error {
	owner, err := t.Owners(ctx)
	if err != nil {
		return err
	}
	keys := make(map[*cluster.Node][]string)
	for i := range storeKeys {
		key := fmt.Sprintf("key-%012d", i) // 16 bytes
		keys[owner(key)] = append(keys[owner(key)], key)
	}
	loadOf := func(n *cluster.Node) system.StoreLoad {
		return system.StoreLoad{Keys: keys[n], Callers: storeCallersPerNode, Warmup: loadWarmup, Duration: duration}
	}
	inside := func(n *cluster.Node) (system.StoreResult, error) { return loadOf(n).RunInside(ctx, n) }
	if err := measureStoreLoad(ctx, t, storeInsideMetric, inside); err != nil {
		return err
	}
	overHTTP := func(n *cluster.Node) (system.StoreResult, error) { return loadOf(n).RunOverHTTP(ctx, n) }
	return measureStoreLoad(ctx, t, storeOverHTTPMetric, overHTTP)
}

// measureStoreLoad runs a load on all nodes concurrently. Each node has all partitions, so it must apply every write.
func measureStoreLoad(
	ctx context.Context, t *command.Trial, metric string, run func(*cluster.Node) (system.StoreResult, error),
) error {
	nodes := t.Nodes()
	before, err := appliedChanges(ctx, nodes)
	if err != nil {
		return err
	}
	results, errs := make([]system.StoreResult, len(nodes)), make([]error, len(nodes))
	var loads sync.WaitGroup
	for i, n := range nodes {
		loads.Go(func() { results[i], errs[i] = run(n) })
	}
	loads.Wait()
	after, err := appliedChanges(ctx, nodes)
	if err := errors.Join(append(errs, err)...); err != nil {
		return fmt.Errorf("%s: %s: %w", t.System.Name, metric, err)
	}
	var total system.StoreResult
	for _, result := range results {
		total.PerSecond += result.PerSecond
		total.Writes += result.Writes
	}
	t.AddGain(metric, "ops/s", total.PerSecond)
	var missed error
	for i, n := range nodes {
		if applied := after[i] - before[i]; applied != total.Writes {
			missed = fmt.Errorf("%s has applied %d changes for %d writes", n.ID, applied, total.Writes)
		}
	}
	t.Check(metric+": on all replicas", missed)
	return nil
}

func appliedChanges(ctx context.Context, nodes []*cluster.Node) (counts []int, _ error) {
	for _, n := range nodes {
		count, err := system.AppliedChanges(ctx, n)
		if err != nil {
			return nil, err
		}
		counts = append(counts, count)
	}
	return counts, nil
}
