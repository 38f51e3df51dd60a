package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// TestStop_FromHook checks that a hook can stop, drain or remove its own node without deadlock, and
// that a later Stop returns too.
func TestStop_FromHook(t *testing.T) {
	calls := map[string]func(context.Context, *Node) error{
		"Stop":  func(_ context.Context, node *Node) error { return node.Stop() },
		"Leave": func(ctx context.Context, node *Node) error { return node.Leave(ctx) },
		"Drain": func(ctx context.Context, node *Node) error { return node.Operator.Drain(ctx, node.ID(), nil) },
		"RestartIntent": func(ctx context.Context, node *Node) error {
			return node.Operator.AnnounceRestart(ctx, time.Minute)
		},
	}
	for name, call := range calls {
		for _, kind := range []string{"transition", "lifecycle"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				simulate(t, func(t *testing.T, sim *simulation) { stopFromHook(t, sim, kind, call) })
			})
		}
	}
}

func stopFromHook(t *testing.T, sim *simulation, kind string, call func(context.Context, *Node) error) {
	nodes := sim.cluster(t, 2)
	node := create(t, sim.place(config.Options{NodeID: "node-3", JoinAddr: nodes[0].httpAddr}))
	entered, returned := make(chan struct{}), make(chan struct{})
	var called atomic.Bool
	hook := func() {
		if called.Swap(true) {
			<-returned // simulates an application that serializes its hooks
			return
		}
		close(entered)
		if err := call(context.Background(), node); err != nil {
			t.Logf("refused: %v", err)
		}
		close(returned)
	}
	if kind == "transition" {
		node.OnTransition(func(context.Context, hooks.Transition) error { hook(); return nil })
	} else {
		node.Events().OnEvent(func(e public.Event) {
			if e.Kind == public.EventRebalanceStart {
				hook()
			}
		})
	}
	if err := node.Start(); err != nil && !errors.Is(err, ErrLeft) { // the hook may already have called Leave
		t.Errorf("start: %v", err)
	}
	<-entered
	select {
	case <-returned:
	case <-time.After(10 * time.Second):
		t.Error("the call does not return")
	}
	stopAndCheckDuration(t, node)
	<-returned
}

// stopAndCheckDuration stops the node, and fails the test if that takes ten seconds or more.
func stopAndCheckDuration(t *testing.T, node *Node) {
	t.Helper()
	began := time.Now()
	err := node.Stop()
	if took := time.Since(began); took >= 10*time.Second {
		t.Errorf("%s took %v to stop: %v", node.ID(), took, err)
	}
	<-node.Done()
}

// TestStop_TakesLessThanTenSeconds checks that Stop is bounded despite network faults and hooks that
// never return.
func TestStop_TakesLessThanTenSeconds(t *testing.T) {
	faults := map[string]func(sim *simulation){
		"none":      func(*simulation) {},
		"isolated":  func(sim *simulation) { sim.network.Isolate("10.0.0.3") },
		"no quorum": func(sim *simulation) { sim.network.Isolate("10.0.0.1"); sim.network.Isolate("10.0.0.2") },
		"loss":      func(sim *simulation) { sim.network.SetLoss(0.5) },
		"delay":     func(sim *simulation) { sim.network.SetDelay(300*time.Millisecond, 300*time.Millisecond) },
	}
	for name, inject := range faults {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				nodes := sim.cluster(t, 3)
				for _, node := range nodes {
					release := make(chan struct{})
					t.Cleanup(func() { close(release) })
					node.OnTransition(func(context.Context, hooks.Transition) error { <-release; return nil })
				}
				inject(sim)
				time.Sleep(time.Second)
				var stops sync.WaitGroup
				for _, node := range nodes {
					stops.Go(func() { stopAndCheckDuration(t, node) })
					time.Sleep(2 * time.Second)
				}
				stops.Wait()
			})
		})
	}
}

// flushingNode is a node whose hook takes a fixed time to flush a partition when the primary role is revoked.
type flushingNode struct {
	*Node
	primaries         int // the number of primary roles before the node stops
	flushed, canceled atomic.Int32
}

// newFlushingNode forms a cluster of three nodes, and adds the hook to the last one.
func newFlushingNode(t *testing.T, sim *simulation, partitions int, flush time.Duration) *flushingNode {
	nodes := formCluster(t, 3, func(o config.Options) config.Options {
		o.Config = &topology.Config{PartitionCount: partitions}
		return sim.place(o)
	})
	f := &flushingNode{Node: nodes[2]}
	f.primaries, _ = f.Topology().ReplicaCounts(f.ID())
	f.OnTransition(func(ctx context.Context, transition hooks.Transition) error {
		if transition.After != topology.RoleRevoked {
			return nil
		}
		select {
		case <-time.After(flush):
			f.flushed.Add(1)
			return nil
		case <-ctx.Done():
			f.canceled.Add(1)
			return ctx.Err()
		}
	})
	return f
}

// TestShutdown_WaitsForSlowHooks checks that a handover outlasts the timeouts of Stop, of a move and of the
// node's announcement, even if the hooks have to queue.
func TestShutdown_WaitsForSlowHooks(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		node := newFlushingNode(t, sim, 64, 12*time.Second)
		if err := node.Shutdown(t.Context()); err != nil {
			t.Errorf("Shutdown = %v, want nil", err)
		}
		flushed, canceled := int(node.flushed.Load()), node.canceled.Load()
		if flushed != node.primaries || canceled > 0 {
			t.Errorf("%d of %d partitions were flushed, and %d flushes were canceled",
				flushed, node.primaries, canceled)
		}
	})
}

// TestShutdown_ReportsUnflushedPartitions checks that each way to cut a handover short is reported.
func TestShutdown_ReportsUnflushedPartitions(t *testing.T) {
	for name, stop := range map[string]func(*testing.T, *simulation, *Node) error{
		"Stop": func(_ *testing.T, _ *simulation, node *Node) error { return node.Stop() },
		"deadline": func(t *testing.T, _ *simulation, node *Node) error {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			err := node.Shutdown(ctx)
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Shutdown = %v, want it to wait until the deadline", err)
			}
			return err
		},
		"concurrent Stop": func(t *testing.T, _ *simulation, node *Node) error {
			time.AfterFunc(time.Second, func() { _ = node.Stop() })
			return node.Shutdown(t.Context())
		},
		"network partition": func(t *testing.T, sim *simulation, node *Node) error {
			time.AfterFunc(time.Second, func() { sim.network.Isolate("10.0.0.3") })
			return node.Shutdown(t.Context())
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				node := newFlushingNode(t, sim, 16, time.Hour)
				err := stop(t, sim, node.Node)
				want := fmt.Sprintf("%d partitions fail over", node.primaries)
				if !errors.Is(err, ErrShutdownIncomplete) || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want ErrShutdownIncomplete with %q", err, want)
				}
				<-node.Done()
			})
		})
	}
}

// TestShutdown_WholeCluster checks that Shutdown needs no deadline when no node remains to take over.
func TestShutdown_WholeCluster(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var stops sync.WaitGroup
		for _, node := range sim.cluster(t, 3) {
			stops.Go(func() {
				if err := node.Shutdown(ctx); errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%s: %v", node.ID(), err)
				}
			})
		}
		stops.Wait()
	})
}

func TestStop_ReleasesLeaseBeforeHooksUnlessAlone(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				node := sim.cluster(t, size)[size-1]
				m := node.member.Load()
				cancelHooks := m.cancelHooks
				var hadLease, wasActive bool
				m.cancelHooks = func() {
					hadLease = node.member.hasQuorum()
					wasActive = m.isRegistered(m.store.Topology())
					cancelHooks()
				}

				stopAndCheckDuration(t, node)

				if want := size == 1; hadLease != want || !wasActive {
					t.Errorf("when the hooks stopped: lease %t, active %t; want %t, true", hadLease, wasActive, want)
				}
			})
		})
	}
}
