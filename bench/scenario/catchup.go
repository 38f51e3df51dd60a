package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// maxCatchUpRatio is the target for the bytes that restarted nodes receive, divided by those that they have missed.
	maxCatchUpRatio = 1.5
	// The initial state has large values, so that it loads in seconds. The load does not change them.
	stateValueBytes = 10_000
	stateWriters    = 64
	// stateSampleInterval selects the initial values that are read again at the end.
	stateSampleInterval = 25
)

type catchUpOptions struct {
	command.Rounds
	stateMB, missed, valueSize int
}

// catchUpCommand measures the network traffic of a rolling restart.
//
// Suppose that node-1 stops while 64 callers write, and they complete 100,000 more commands of 108 bytes, counting key
// and value. The callers then pause, and node-1 starts. Everything that it receives until the cluster has settled
// counts as catch-up, including headers, Raft and gossip. If that is 13.5 MB, the ratio is 13.5 / 10.8 = 1.25. Without
// the pause, the count would include the ordinary replication of new commands.
var catchUpCommand = command.Command{
	Name:    "catch-up",
	Summary: "count the bytes that the nodes receive in a rolling restart under load; needs root",
	Setup: func(flags command.Flags) command.Run {
		var o catchUpOptions
		flags.Rounds(&o.Rounds, "statemachine", 1)
		flags.IntVar(&o.stateMB, "state", 300, "size of the values that are loaded first, in MB")
		flags.IntVar(&o.missed, "missed", 100_000, "number of commands that each node misses")
		flags.IntVar(&o.valueSize, "value-size", 100, "size of a command without its key, in bytes")
		return func(ctx context.Context, env *command.Env) (err error) {
			if o.Spec.Network, err = env.BridgedNetwork(ctx, o.Programs()...); err != nil {
				return err
			}
			return o.Run(ctx, env, o.measure)
		}
	},
}

// measure loads the state, and restarts each node in turn.
func (o *catchUpOptions) measure(ctx context.Context, t *command.Trial) error {
	if t.Cluster == nil || len(t.Nodes()) != t.Cluster.Spec.Replicas {
		return errors.New("a node must miss every command: use a ClusterKit system with 3 nodes")
	}
	writes := new(check.Acknowledged)
	if err := o.loadState(ctx, t, writes); err != nil {
		return err
	}
	var totalMissed, totalReceived float64
	for _, n := range t.Nodes() {
		missed, received, err := o.restart(ctx, t, n, writes)
		if err != nil {
			return fmt.Errorf("restart %s: %w", n.ID, err)
		}
		t.Logf("%s: %s missed %.2f MB, and received %.2f MB", t.System.Name, n.ID, missed/1e6, received/1e6)
		totalMissed += missed
		totalReceived += received
	}
	t.Check("no lost writes", verifyAcknowledged(ctx, t, writes))
	t.AddCost("missed by all nodes", "MB", totalMissed/1e6)
	t.AddCost("received by all nodes", "MB", totalReceived/1e6)
	t.AddLimited("received / missed", "×", maxCatchUpRatio, totalReceived/totalMissed)
	return nil
}

// loadState writes the initial values, adds a sample of them to writes, and waits until the cluster has settled.
func (o *catchUpOptions) loadState(ctx context.Context, t *command.Trial, writes *check.Acknowledged) error {
	t.Logf("%s: writing %d MB", t.System.Name, o.stateMB)
	count := o.stateMB * 1_000_000 / stateValueBytes
	err := workload.ForEach(ctx, stateWriters, count, func(ctx context.Context, i int) error {
		key, value := "state-"+strconv.Itoa(i), workload.Value(i, stateValueBytes)
		if i%stateSampleInterval == 0 {
			writes.Add(key, value)
		}
		return workload.SetAll(ctx, t.Client, map[string]string{key: value})
	})
	if err != nil {
		return err
	}
	return t.Settle(ctx)
}

// restart returns the bytes of the commands that a node has missed, and the bytes that it has received to catch up.
func (o *catchUpOptions) restart(
	ctx context.Context, t *command.Trial, n *cluster.Node, writes *check.Acknowledged,
) (missed, received float64, err error) {
	start, missedBytes, err := o.stopUnderLoad(ctx, t, n, writes)
	if err != nil {
		return 0, 0, err
	}
	t.Logf("%s: starting %s", t.System.Name, n.ID)
	before, beforeErr := n.Host.ReceivedBytes()
	if err := errors.Join(beforeErr, start(ctx), waitForReturn(ctx, t.Cluster, n)); err != nil {
		return 0, 0, err
	}
	after, err := n.Host.ReceivedBytes()
	return float64(missedBytes), float64(after - before), errors.Join(err, t.Settle(ctx))
}

// waitForReturn waits until a node is in sync everywhere, and has its share of the primaries again. It asks only the
// other nodes, because the polls would count as traffic.
func waitForReturn(ctx context.Context, c *cluster.Cluster, n *cluster.Node) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	watcher := cluster.Watch(ctx, c.Running(n))
	defer watcher.Stop()
	return watcher.Wait(ctx, "the return of "+n.ID, func(views cluster.Views) bool {
		for _, doc := range views {
			if doc == nil {
				return false
			}
			if _, copies := cluster.Loads(doc); copies[n.ID] < c.Spec.Partitions {
				return false
			}
		}
		return views.Settled()
	})
}

// stopUnderLoad stops a node gracefully, and ends the load when the node has missed enough. A command counts as missed
// only if it has started after the exit of the process, which errs against the system.
func (o *catchUpOptions) stopUnderLoad(
	ctx context.Context, t *command.Trial, n *cluster.Node, writes *check.Acknowledged,
) (start fault.Heal, missedBytes int64, err error) {
	kinds := workload.Kinds()
	kind := kinds[slices.IndexFunc(kinds, func(k workload.Kind) bool { return k.Name == "overwrite" })]
	config, write, err := kind.Prepare(workload.Plan{
		Config: workload.Config{Workers: kind.Workers, Seed: t.Seed},
		Prefix: n.ID + "/", KeyCount: kind.Keys, ValueSize: o.valueSize, Acknowledged: writes,
	}, t.Client)
	if err != nil {
		return nil, 0, err
	}
	var isDown atomic.Bool
	var completed, missedCommands, bytes atomic.Int64
	load := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		isMissed := isDown.Load()
		err := write(ctx, op)
		completed.Add(1)
		if isMissed {
			missedCommands.Add(1)
			bytes.Add(int64(len(op.Key) + o.valueSize))
		}
		return err
	})
	defer load.Stop()
	if err := waitForCount(ctx, &completed, kind.Keys); err != nil {
		return nil, 0, err
	}
	t.Logf("%s: stopping %s", t.System.Name, n.ID)
	if start, err = t.Inject(ctx, fault.Restart, n); err != nil {
		return nil, 0, err
	}
	isDown.Store(true)
	err = errors.Join(waitForCount(ctx, &missedCommands, o.missed), load.Stop().Err())
	return start, bytes.Load(), err
}

// waitForCount waits until a counter of commands has reached a number.
func waitForCount(ctx context.Context, counter *atomic.Int64, want int) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	return cluster.Poll(ctx, "the load", func() error {
		if count := counter.Load(); count < int64(want) {
			return fmt.Errorf("%d of %d commands have completed", count, want)
		}
		return nil
	})
}
