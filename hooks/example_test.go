package hooks_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// memoryCluster implements hooks.Source and hooks.Acker. It applies acknowledgements directly to its
// topology.
type memoryCluster struct {
	mu      sync.Mutex
	topo    *topology.Topology
	changed chan struct{}
}

// newMemoryCluster returns a cluster of two nodes, in which b must copy the only partition from a.
func newMemoryCluster() *memoryCluster {
	t, _ := fsm.Apply(new(topology.Topology), 1, fsm.Entry{Commands: []fsm.Command{
		fsm.Bootstrap{ClusterID: "c", Hash: "xxhash64", Config: topology.Config{
			ClusterName: "demo", PartitionCount: 1, ReplicationFactor: 2,
		}},
		fsm.RegisterNode{Node: topology.Node{ID: "a", UUID: "u-a", Incarnation: 1}},
		fsm.RegisterNode{Node: topology.Node{ID: "b", UUID: "u-b", Incarnation: 1}},
		fsm.Place{Partition: 0, Replicas: []string{"a", "b"}},
	}})
	return &memoryCluster{topo: t, changed: make(chan struct{}, 1)}
}

func (c *memoryCluster) Topology() *topology.Topology {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topo
}

func (c *memoryCluster) Subscribe() (<-chan struct{}, func()) { return c.changed, func() {} }

func (c *memoryCluster) Ack(_ context.Context, a fsm.Ack) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.topo, _ = fsm.Apply(c.topo, c.topo.Version+1, fsm.Entry{Commands: []fsm.Command{a}})
	c.changed <- struct{}{}
	return nil
}

// The dispatcher retries a failed copy. Once the copy succeeds, the learner becomes an in-sync
// replica.
func ExampleDispatcher_OnTransition() {
	cluster := newMemoryCluster()
	d := hooks.New(hooks.Config{
		NodeID: "b", UUID: "u-b", Incarnation: 1,
		Source: cluster, Acker: cluster, Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(context.Background())
	d.OnTransition(func(_ context.Context, t hooks.Transition) error {
		fmt.Printf("%s: %s to %s, attempt %d\n", t.PartitionID, t.Before, t.After, t.Attempt)
		switch {
		case t.After == topology.RoleLearner && t.Attempt == 1:
			return errors.New("connection to the source lost")
		case t.After == topology.RoleReplica:
			cancel() // makes Run return
		}
		return nil
	})
	if err := d.Run(ctx); err != nil {
		fmt.Println(err)
	}
	// Output:
	// partition-0: none to learner, attempt 1
	// partition-0: none to learner, attempt 2
	// partition-0: learner to replica, attempt 1
}

// A ChangeFunc receives the source and the target of a copy. On the target, returning from the hook
// confirms the copy.
func ExampleDispatcher_OnPartitionChange() {
	cluster := newMemoryCluster()
	d := hooks.New(hooks.Config{
		NodeID: "b", UUID: "u-b", Incarnation: 1,
		Source: cluster, Acker: cluster, Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(context.Background())
	d.OnPartitionChange(func(partitionID string, copyFrom, copyTo *public.Node) {
		fmt.Println(partitionID, "from", copyFrom.ID, "to", copyTo.ID)
		cancel()
	})
	if err := d.Run(ctx); err != nil {
		fmt.Println(err)
	}
	// Output: partition-0 from a to b
}
