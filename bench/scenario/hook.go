package scenario

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// measureHealing kills a node of system.Plain permanently, and reports how the others replace it. With a healAfter
// of 0, the cluster keeps its default.
func measureHealing(ctx context.Context, t *command.Trial, healAfter time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, healAfter+command.RecoveryTimeout)
	defer cancel()
	if healAfter > 0 {
		if err := t.Cluster.Post(ctx, "/settings", api.SettingsDocument{HealAfter: healAfter.Seconds()}); err != nil {
			return err
		}
	}
	if err := t.Settle(ctx); err != nil {
		return err
	}
	doc, err := t.Cluster.Topology(ctx)
	if err != nil {
		return err
	}
	_, replicas := cluster.Loads(doc)
	victim := t.Nodes()[1]
	t.Logf("killing %s, and waiting for its replacement", victim.ID)
	start := time.Now()
	delays, err := timeKill(ctx, t, victim)
	if err != nil {
		return err
	}
	t.AddCost("kill: new primaries on every node", "ms", slices.Max(delays))
	return reportHook(ctx, t, "kill", start, replicas[victim.ID])
}

// reportHook reports the calls of OnPartitionChange since the start of an event. minimum is the number of replicas that
// any balanced placement would have to copy.
func reportHook(ctx context.Context, t *command.Trial, event string, start time.Time, minimum int) error {
	nodes := t.Cluster.Running()
	settled, err := system.WaitPlainSettled(ctx, nodes)
	if err != nil {
		return err
	}
	var slowest time.Duration
	var moved int
	for _, n := range nodes {
		calls, err := system.WaitHookCalls(ctx, n, start)
		if err != nil {
			return err
		}
		slowest = max(slowest, calls[0].At.Sub(start))
		for _, call := range calls {
			if call.CopyTo == n.ID { // Every node hears of a copy, but only this one makes it.
				moved++
			}
		}
	}
	total := float64(countReplicas(t.Cluster))
	t.AddCost(event+": OnPartitionChange on every node", "s", slowest.Seconds())
	t.AddCost(event+": balanced and in sync", "s", settled.Sub(start).Seconds())
	t.AddCost(event+": replicas moved", "%", 100*float64(moved)/total)
	t.AddCost(event+": replicas that must move", "%", 100*float64(minimum)/total)
	return nil
}

// countReplicas returns the number of replicas of all partitions in a settled cluster.
func countReplicas(c *cluster.Cluster) int {
	return c.Spec.Partitions * min(c.Spec.Replicas, len(c.Running()))
}
