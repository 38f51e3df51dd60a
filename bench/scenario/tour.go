package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	tourWorkers = 16
	// tourPause is the mean pause of a worker. The nodes need the rest of a small machine to handle the events.
	tourPause = 20 * time.Millisecond
	// tourMargin is the number of writes that are acknowledged before an event, and again after it.
	tourMargin = 100
	// tourLoadLimit is how long the load waits for the cluster to recover from an event.
	tourLoadLimit = 10 * time.Second
	// tourVoters is the number of Raft voters with which a cluster survives a kill.
	tourVoters = 3
)

var tourCommand = command.Command{
	Name:    "tour",
	Summary: "write while nodes of an example join, restart and are killed, and check every key (the examples' run.sh)",
	Setup: func(flags command.Flags) command.Run {
		var s cluster.System
		flags.System(&s, system.TableServer.Name, "sync, async, server-side or tableserver")
		nodes := flags.Int("nodes", 6, "initial number of nodes")
		flags.AtLeast("nodes", tourVoters)
		keys := flags.Int("keys", 1000, "number of keys to write before the first event")
		return func(ctx context.Context, env *command.Env) error {
			if len(s.Programs) == 0 {
				return fmt.Errorf("%s is not an example: choose another system", s.Name)
			}
			spec := cluster.Spec{Nodes: *nodes}
			return env.WithClient(ctx, s, spec, func(ctx context.Context, t *command.Trial) error {
				t.Check("the store keeps its promise", (&tour{Trial: t}).run(ctx, *keys, t.Nodes()[1:2]))
				return nil
			})
		}
	},
}

// tour checks what the README of an example promises. It causes one event at a time under load. After each, the
// replicas must converge, and every key must have its last acknowledged value.
type tour struct {
	*command.Trial
	changes check.Changes
}

// tourEvent is something that happens to the cluster.
type tourEvent struct {
	name  string
	cause func() error
	// killed is the node that cause kills, or nil.
	killed *cluster.Node
}

// run writes the first keys and adds a node. It then restarts each of the victims in turn, and kills it twice.
func (t *tour) run(ctx context.Context, keys int, victims []*cluster.Node) error {
	filling, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	err := workload.ForEach(filling, tourWorkers, keys, func(ctx context.Context, _ int) error {
		return t.changes.Make(ctx, t.Client)
	})
	if err != nil {
		return err
	}
	if err := t.verify(filling, fmt.Sprint(len(t.Nodes()), " nodes are serving"), nil); err != nil {
		return err
	}
	newcomer, err := t.Cluster.AddNode(ctx)
	if err != nil {
		return err
	}
	events := []tourEvent{{name: newcomer.ID + " has joined", cause: newcomer.Start}}
	for _, n := range victims {
		events = append(events,
			tourEvent{name: n.ID + " has restarted", cause: func() error { return errors.Join(n.Stop(), n.Start()) }},
			tourEvent{name: n.ID + " was killed", cause: n.Kill, killed: n},
			tourEvent{name: n.ID + " has returned", cause: n.Start},
			tourEvent{
				name: n.ID + " was killed and has returned immediately", killed: n,
				cause: func() error { return errors.Join(n.Kill(), n.Start()) },
			})
	}
	for _, event := range events {
		if err := t.visit(ctx, event); err != nil {
			return fmt.Errorf("%s: %w", event.name, err)
		}
	}
	return nil
}

// visit causes an event under load, and verifies the store.
func (t *tour) visit(ctx context.Context, event tourEvent) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	config := workload.Config{Workers: tourWorkers, Pause: tourPause, Timeout: time.Minute}
	load := workload.Start(ctx, config, func(ctx context.Context, _ *workload.Op) error {
		return t.changes.Make(ctx, t.Client)
	})
	defer load.Stop()
	if err := t.changes.Wait(ctx, tourMargin); err != nil {
		return err
	}
	primaryOf, err := t.Owners(ctx)
	if err := errors.Join(err, event.cause()); err != nil {
		return err
	}
	caused := time.Now()
	underLoad, stop := context.WithTimeout(ctx, tourLoadLimit)
	defer stop()
	_ = t.waitRecovered(underLoad, event) // A busy machine may recover only after the load, in the second wait.
	err = errors.Join(t.changes.Wait(ctx, tourMargin), load.Stop().Err(), t.waitRecovered(ctx, event))
	if err != nil {
		return err
	}
	return t.verify(ctx, event.name, func(key string, sent time.Time) bool {
		return t.System.Asynchronous && event.killed != nil && primaryOf(key) == event.killed && sent.Before(caused)
	})
}

// waitRecovered waits until the cluster can lose a node. It does not wait for the replacement of a node that is down.
func (t *tour) waitRecovered(ctx context.Context, event tourEvent) error {
	if event.killed != nil && !event.killed.Running() {
		return nil
	}
	err := errors.Join(t.Cluster.WaitVoters(ctx, tourVoters), t.Cluster.WaitRecovered(ctx))
	if len(t.Cluster.Running()) < len(t.Nodes()) {
		return errors.New("a node has exited unexpectedly: see the logs")
	}
	return err
}

func (t *tour) verify(ctx context.Context, event string, mayLose func(key string, sent time.Time) bool) error {
	if t.System.Name != system.Sync.Name { // A quorum may leave out one replica.
		if err := check.ReplicasAgree(ctx, t.Cluster); err != nil {
			return err
		}
	}
	made, lost, err := t.changes.Verify(ctx, t.Client, mayLose)
	if err == nil {
		t.Logf("%s: %d operations, %d lost; every key was read back", event, made, lost)
	}
	return err
}
