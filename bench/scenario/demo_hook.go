package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// showHook prints what OnPartitionChange reports after a join and after a crash. It needs a cluster of its own,
// because a table moves its data without the hook.
func (d *demo) showHook(ctx context.Context, env *command.Env) error {
	spec := cluster.Spec{Nodes: 3, Partitions: 16}
	d.step("Starting %d nodes on loopback with %d partitions. They store nothing, and record OnPartitionChange.",
		spec.Nodes, spec.Partitions)
	return env.With(ctx, system.Plain, spec, func(ctx context.Context, t *command.Trial) error {
		ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
		defer cancel()
		d.step("Starting a fourth node. The hook tells it what to copy:")
		started := time.Now()
		if _, err := t.Cluster.StartNode(ctx); err != nil {
			return err
		}
		if err := d.showCopies(ctx, t.Cluster, "start", started); err != nil {
			return err
		}
		if err := t.Settle(ctx); err != nil {
			return err
		}
		victim := t.Nodes()[1]
		d.step("kill -9 %s. Its partitions fail over. When it does not return, the hook replaces its replicas:",
			victim.ID)
		killed := time.Now()
		if err := victim.Kill(); err != nil {
			return err
		}
		return d.showCopies(ctx, t.Cluster, "kill", killed)
	})
}

// showCopies waits until the cluster has settled after an event, and prints the copies that the hook has asked for.
func (d *demo) showCopies(ctx context.Context, c *cluster.Cluster, event string, since time.Time) error {
	if _, err := system.WaitPlainSettled(ctx, c.Running()); err != nil {
		return err
	}
	var copies []system.HookCall
	for _, n := range c.Running() {
		calls, err := system.HookCalls(ctx, n, since)
		if err != nil {
			return err
		}
		// Every node hears of a copy, but only its receiver makes it.
		isForAnother := func(call system.HookCall) bool { return call.CopyTo != n.ID }
		copies = append(copies, slices.DeleteFunc(calls, isForAnother)...)
	}
	if len(copies) == 0 {
		return errors.New("the cluster has settled without a call of OnPartitionChange")
	}
	for _, line := range formatCopies(copies, event, since) {
		d.detail("%s", line)
	}
	return nil
}

// formatCopies returns a table with a row for each pair of nodes. The calls of each receiver must be in order of time.
func formatCopies(copies []system.HookCall, event string, since time.Time) []string {
	const row = "%-15s  %18s  %s"
	byPair := make(map[string][]system.HookCall)
	for _, call := range copies {
		pair := cmp.Or(call.CopyFrom, "(none)") + " → " + call.CopyTo
		byPair[pair] = append(byPair[pair], call)
	}
	lines := []string{fmt.Sprintf(row, "from     to", "after the "+event, "partitions")}
	for _, pair := range slices.Sorted(maps.Keys(byPair)) {
		calls := byPair[pair]
		var partitions []string
		for _, call := range calls {
			partitions = append(partitions, strings.TrimPrefix(call.Partition, "partition-"))
		}
		first, last := calls[0].At.Sub(since).Milliseconds(), calls[len(calls)-1].At.Sub(since).Milliseconds()
		delay := fmt.Sprintf("%d ms", first)
		if last > first {
			delay = fmt.Sprintf("%d to %d ms", first, last)
		}
		lines = append(lines, fmt.Sprintf(row, pair, delay, strings.Join(partitions, ", ")))
	}
	return lines
}
