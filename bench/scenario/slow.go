package scenario

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

var slowCommand = command.Command{
	Name:    "slow",
	Summary: "writes per second while one node is slow, or only its store is slow or blocked",
	Setup: func(flags command.Flags) command.Run {
		var rounds command.Rounds
		flags.Rounds(&rounds, "table,store-blocked,store-slow")
		return func(ctx context.Context, env *command.Env) error { return rounds.Run(ctx, env, measureSlow) }
	},
}

func measureSlow(ctx context.Context, t *command.Trial) error {
	if t.Cluster == nil || len(t.Nodes()) < 3 {
		return errors.New("no primary roles can move: choose a ClusterKit system with at least three nodes")
	}
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	leader, err := t.Cluster.Leader(ctx)
	if err := errors.Join(err, t.Settle(ctx)); err != nil {
		return err
	}
	slow := t.Cluster.Running(leader)[0]
	if t.System.Name == system.StoreBlocked.Name || t.System.Name == system.StoreSlow.Name {
		return measureSlowStore(ctx, t, slow)
	}
	return measureSlowNode(ctx, t, leader, slow)
}

// measureSlowNode throttles a Raft follower for 10 s, as a CPU limit would. Its pauses are far shorter than a lease, so
// it never counts as down. Each write has a new key, because overwriting a key would hide a lost write.
func measureSlowNode(ctx context.Context, t *command.Trial, leader, slow *cluster.Node) error {
	const window, faultDuration = 5 * time.Second, 10 * time.Second
	watcher := cluster.Watch(ctx, []*cluster.Node{leader})
	defer watcher.Stop()
	var written check.Acknowledged
	config := workload.Config{Workers: 16, Keys: workload.Unique("key-"), Warmup: loadWarmup}
	writes := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		return written.Write(ctx, t.Client.Set, op.Key, op.Key)
	})
	defer writes.Stop()
	_ = cluster.Sleep(ctx, loadWarmup+window) // The next wait reports a cancellation.

	onset, recovery := time.Now(), time.Now().Add(faultDuration)
	heal, err := t.Inject(ctx, fault.Stall(20*time.Millisecond, 25*time.Millisecond), slow)
	if err != nil {
		return err
	}
	whileSlow, cancel := context.WithDeadline(ctx, recovery)
	defer cancel()
	err = watcher.Wait(whileSlow, "the roles to move", func(v cluster.Views) bool { return v.Replaced(slow) })
	moved := time.Since(onset)
	<-whileSlow.Done()
	hasReturned := func(v cluster.Views) bool { return v.Healthy() && !v.Replaced(slow) }
	if err := errors.Join(err, heal(ctx), watcher.Wait(ctx, "the roles to return", hasReturned)); err != nil {
		return err
	}
	t.AddCost("slow node: roles moved", "s", moved.Seconds())
	t.AddCost("slow node: roles returned", "s", time.Since(recovery).Seconds())
	_ = cluster.Sleep(ctx, window) // Verify reports a cancellation.

	result := writes.Stop()
	rateBefore := func(end time.Time) float64 { return result.CompletedBetween(end.Add(-window), end).PerSecond() }
	t.AddGain("slow node: impaired / healthy rate", "×", rateBefore(recovery)/rateBefore(onset))
	plotTimeline(t, "slow node", result, onset, faultDuration)
	t.Check("slow node: no lost writes", written.Verify(ctx, t.Client))
	return result.Err()
}

// measureSlowStore impairs the store of a Raft follower, and measures the 20 s that begin 10 s later.
//
// The share of delayed writes comes from a second load with a fixed rate. Callers that wait send no more writes, so
// their share would be too low.
func measureSlowStore(ctx context.Context, t *command.Trial, slow *cluster.Node) error {
	const healthyWindow, reactionTime, window = 10 * time.Second, 10 * time.Second, 20 * time.Second
	callers := workload.Start(ctx, workload.Config{Workers: 16, Warmup: loadWarmup},
		workload.Mix{Writes: 1, ValueSize: 100}.Func(t.Client))
	defer callers.Stop()
	var written check.Acknowledged
	config := workload.Config{Workers: 256, Rate: 100, Keys: workload.Unique("steady-")}
	steady := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		return written.Write(ctx, t.Client.Set, op.Key, op.Key)
	})
	defer steady.Stop()
	_ = cluster.Sleep(ctx, loadWarmup+healthyWindow) // The next call reports a cancellation.

	onset := time.Now()
	if err := system.ImpairStore(ctx, slow); err != nil {
		return err
	}
	from, to := onset.Add(reactionTime), onset.Add(reactionTime+window)
	if err := cluster.Sleep(ctx, time.Until(to)); err != nil {
		return err
	}

	result, sampled := callers.Stop(), steady.Stop()
	t.AddCost("slow store: healthy writes over 100 ms", "%",
		percentDelayed(sampled.Between(onset.Add(-healthyWindow), onset))) // A busy machine delays writes too.
	t.AddLimited("slow store: writes over 100 ms", "%", 1, percentDelayed(sampled.Between(from, to)))
	healthyRate := result.CompletedBetween(onset.Add(-healthyWindow), onset).PerSecond()
	t.AddGain("slow store: healthy rate", "ops/s", healthyRate)
	ratio := report.Metric{Name: "slow store: impaired / healthy rate", Unit: "×", HigherIsBetter: true}
	t.Report.Add(t.System.Name, ratio.AtLeast(0.8), result.CompletedBetween(from, to).PerSecond()/healthyRate)
	plotTimeline(t, "slow store", result, onset, to.Sub(onset))
	t.Check("slow store: no lost writes", written.Verify(ctx, t.Client))
	return nil
}

// percentDelayed returns the share of operations that have failed or taken more than 100 ms.
func percentDelayed(r workload.Result) float64 {
	delayed := r.Where(func(s workload.Sample) bool { return s.Err != nil || s.Latency > 100*time.Millisecond })
	return 100 * float64(delayed.Count()) / float64(r.Count())
}
