package node

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/config"
)

// TestStopFromHooks: a hook may call back what ends its own node, and whoever
// calls Stop meanwhile or afterwards returns as well.
func TestStopFromHooks(t *testing.T) {
	calls := map[string]func(context.Context, *Node) error{
		"Stop":          func(_ context.Context, c *Node) error { return c.Stop() },
		"Leave":         func(ctx context.Context, c *Node) error { return c.Leave(ctx) },
		"Drain":         func(ctx context.Context, c *Node) error { return c.Drain(ctx, c.ID(), nil) },
		"RestartIntent": func(ctx context.Context, c *Node) error { return c.AnnounceRestart(ctx, time.Minute) },
	}
	for name, call := range calls {
		for _, kind := range []string{"transition", "lifecycle"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				virtual(t, func(t *testing.T, l *lab) { stopFromHook(t, l, kind, call) })
			})
		}
	}
}

func stopFromHook(t *testing.T, l *lab, kind string, call func(context.Context, *Node) error) {
	nodes := l.cluster(t, 2)
	c := create(t, l.place(config.Options{NodeID: "node-3", JoinAddr: nodes[0].httpAddr}))
	began, returned := make(chan struct{}), make(chan struct{})
	var called atomic.Bool
	hook := func() {
		if called.Swap(true) {
			<-returned // the application does one thing at a time
			return
		}
		close(began)
		if err := call(context.Background(), c); err != nil {
			t.Logf("refused: %v", err)
		}
		close(returned)
	}
	if kind == "transition" {
		c.OnTransition(func(context.Context, hooks.Transition) error { hook(); return nil })
	} else {
		hooks.On(c.lifecycle, func(hooks.RebalanceStart) { hook() })
	}
	if err := c.Start(); err != nil && !errors.Is(err, ErrLeft) { // its hook may have ended it by now
		t.Errorf("start: %v", err)
	}
	<-began
	select {
	case <-returned:
	case <-time.After(10 * time.Second):
		t.Error("the call does not return")
	}
	endsInTime(t, c)
	<-returned
}

// endsInTime stops a node.
func endsInTime(t *testing.T, c *Node) {
	t.Helper()
	began := time.Now()
	err := c.Stop()
	if took := time.Since(began); took >= 10*time.Second {
		t.Errorf("%s took %v to stop: %v", c.ID(), took, err)
	}
	<-c.Done()
}

// TestStopTakesLessThanTenSeconds, whoever is silent: the other nodes, the
// network, or hooks that never return.
func TestStopTakesLessThanTenSeconds(t *testing.T) {
	trouble := map[string]func(l *lab){
		"none":      func(*lab) {},
		"cut off":   func(l *lab) { l.network.Isolate("10.0.0.3") },
		"no quorum": func(l *lab) { l.network.Isolate("10.0.0.1"); l.network.Isolate("10.0.0.2") },
		"loss":      func(l *lab) { l.network.SetLoss(0.5) },
		"delay":     func(l *lab) { l.network.SetDelay(300*time.Millisecond, 300*time.Millisecond) },
	}
	for name, begin := range trouble {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, l *lab) {
				nodes := l.cluster(t, 3)
				for _, c := range nodes {
					release := make(chan struct{})
					t.Cleanup(func() { close(release) })
					c.OnTransition(func(context.Context, hooks.Transition) error { <-release; return nil })
				}
				begin(l)
				time.Sleep(time.Second)
				var stops sync.WaitGroup
				for _, c := range nodes {
					stops.Go(func() { endsInTime(t, c) })
					time.Sleep(2 * time.Second)
				}
				stops.Wait()
			})
		})
	}
}
