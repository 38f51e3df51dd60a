package node_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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
				run(t, func(t *testing.T, c *cluster) { stopFromHook(t, c, kind, call) })
			})
		}
	}
}

func stopFromHook(t *testing.T, c *cluster, kind string, call func(context.Context, *Node) error) {
	c.form(2)
	entered, returned := make(chan struct{}), make(chan struct{})
	var called atomic.Bool
	hook := func(node *Node) {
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
	c.setUp = func(node *Node) {
		if kind == "transition" {
			node.OnTransition(func(context.Context, hooks.Transition) error { hook(node); return nil })
		} else {
			node.Events().OnEvent(func(e public.Event) {
				if e.Kind == public.EventRebalanceStart {
					hook(node)
				}
			})
		}
	}
	if err := c.Start(2); err != nil && !errors.Is(err, clusterkit.ErrLeft) { // the hook may already have called Leave
		t.Errorf("start: %v", err)
	}
	<-entered
	select {
	case <-returned:
	case <-time.After(10 * time.Second):
		t.Error("the call does not return")
	}
	stopAndCheckDuration(t, c.App(2))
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
	faults := map[string]func(c *cluster){
		"none":      func(*cluster) {},
		"isolated":  func(c *cluster) { c.network.Isolate("10.0.0.3") },
		"no quorum": func(c *cluster) { c.network.Isolate("10.0.0.1"); c.network.Isolate("10.0.0.2") },
		"loss":      func(c *cluster) { c.network.SetLoss(0.5) },
		"delay":     func(c *cluster) { c.network.SetDelay(300*time.Millisecond, 300*time.Millisecond) },
	}
	for name, inject := range faults {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				nodes := c.form(3)
				for _, node := range nodes {
					release := make(chan struct{})
					t.Cleanup(func() { close(release) })
					node.OnTransition(func(context.Context, hooks.Transition) error { <-release; return nil })
				}
				inject(c)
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
func newFlushingNode(c *cluster, partitions int, flush time.Duration) *flushingNode {
	c.configure = func(o *clusterkit.Options) { o.Config.PartitionCount = partitions }
	nodes := c.form(3)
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
	run(t, func(t *testing.T, c *cluster) {
		node := newFlushingNode(c, 64, 12*time.Second)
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
	for name, stop := range map[string]func(*testing.T, *cluster, *Node) error{
		"Stop": func(_ *testing.T, _ *cluster, node *Node) error { return node.Stop() },
		"deadline": func(t *testing.T, _ *cluster, node *Node) error {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			err := node.Shutdown(ctx)
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Shutdown = %v, want it to wait until the deadline", err)
			}
			return err
		},
		"concurrent Stop": func(t *testing.T, _ *cluster, node *Node) error {
			time.AfterFunc(time.Second, func() { _ = node.Stop() })
			return node.Shutdown(t.Context())
		},
		"network partition": func(t *testing.T, c *cluster, node *Node) error {
			time.AfterFunc(time.Second, func() { c.network.Isolate("10.0.0.3") })
			return node.Shutdown(t.Context())
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				node := newFlushingNode(c, 16, time.Hour)
				err := stop(t, c, node.Node)
				want := fmt.Sprintf("%d partitions fail over", node.primaries)
				if !errors.Is(err, clusterkit.ErrShutdownIncomplete) || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want ErrShutdownIncomplete with %q", err, want)
				}
				<-node.Done()
			})
		})
	}
}

// TestShutdown_WholeCluster checks that Shutdown needs no deadline when no node remains to take over.
func TestShutdown_WholeCluster(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var stops sync.WaitGroup
		for _, node := range c.form(3) {
			stops.Go(func() {
				if err := node.Shutdown(ctx); errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%s: %v", node.ID(), err)
				}
			})
		}
		stops.Wait()
	})
}
