package scenario

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

var slowCommand = command.Command{
	Name:    "slow",
	Summary: "writes per second while one node becomes slow, and then recovers",
	Setup: func(flags command.Flags) command.Run {
		var rounds command.Rounds
		flags.Rounds(&rounds, "table")
		return func(ctx context.Context, env *command.Env) error { return rounds.Run(ctx, env, measureSlowNode) }
	},
}

// measureSlowNode throttles a Raft follower for 10 s, as a CPU limit would. Its pauses are far shorter than a lease, so
// it never counts as down. Each write has a new key, because overwriting a key would hide a lost write.
func measureSlowNode(ctx context.Context, t *command.Trial) error {
	const window, faultDuration = 5 * time.Second, 10 * time.Second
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
