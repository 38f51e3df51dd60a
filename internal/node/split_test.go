package node

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestSplitAsksEveryNode: whose program keeps data and cannot split it is named, and nothing
// changes.
func TestSplitAsksEveryNode(t *testing.T) { virtual(t, splitAsks) }

func splitAsks(t *testing.T, l *lab) {
	first := l.start(t, config.Options{NodeID: "node-1"})
	second := create(t, l.place(config.Options{NodeID: "node-2", JoinAddr: first.httpAddr}))
	second.OnTransition(func(context.Context, hooks.Transition) error { return nil })
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	whole := func(top *topology.Topology) bool { return len(top.Nodes) == 2 && healthy(top, 2) }
	await(t, first, "two copies", whole)
	for range 2 {
		err := first.SplitPartitions(t.Context(), 32)
		if !errors.Is(err, topology.ErrConflict) ||
			!strings.Contains(err.Error(), "node-2 keeps data that its program cannot split") ||
			strings.Contains(err.Error(), "node-1") || len(first.Topology().Partitions) != 16 {
			t.Fatalf("split: %v", err)
		}
	}
	second.OnSplit(func(context.Context, hooks.Split) error { // as the next version of the program does
		time.Sleep(time.Second)
		return nil
	})
	if err := first.SplitPartitions(t.Context(), 32); err != nil || len(first.Topology().Partitions) != 32 {
		t.Errorf("%d partitions: %v", len(first.Topology().Partitions), err)
	}
	if err := first.SplitPartitions(t.Context(), 32); err != nil {
		t.Errorf("asked twice, while a node splits its data: %v", err)
	}
	if err := first.SplitPartitions(t.Context(), 48); !errors.Is(err, topology.ErrInvalid) ||
		!strings.Contains(err.Error(), "32 partitions becomes two") {
		t.Errorf("48 of 32: %v", err)
	}
}

// TestSplitWaitsForData: nobody owns a half before the data is split there, and what was looked up
// before says nothing of who owns its key.
func TestSplitWaitsForData(t *testing.T) { virtual(t, splitWaits) }

func splitWaits(t *testing.T, l *lab) {
	c := create(t, l.place(config.Options{NodeID: "node-1"}))
	release := make(chan struct{})
	var once sync.Once
	c.OnSplit(func(_ context.Context, s hooks.Split) error {
		if s.Locate("k") != s.From && s.Locate("k") != s.Into {
			return nil
		}
		if top := c.Topology(); len(top.Partitions) != 16 {
			t.Errorf("%d partitions are shown before the data is split", len(top.Partitions))
		}
		once.Do(func() { <-release })
		return nil
	})
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	p, err := c.GetPartition("k")
	if err != nil || !c.IsPrimary(p) {
		t.Fatalf("%+v, %v", p, err)
	}
	token, err := c.Acquire(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	var splitting sync.WaitGroup
	splitting.Go(func() {
		if err := c.SplitPartitions(t.Context(), 32); err != nil {
			t.Error(err)
		}
	})
	time.Sleep(time.Second)
	if c.IsPrimary(p) {
		t.Error("a partition whose data is being split is written to")
	}
	time.AfterFunc(time.Second, func() { close(release) })
	began := time.Now()
	err = c.Write(t.Context(), "k", func(_ context.Context, o Owned) error {
		if now, _ := c.GetPartition("k"); o.Stamp.Partition != now.Index || o.Stamp.Epoch <= p.Epoch {
			t.Errorf("written to %+v, and the key belongs to %+v", o.Stamp, now)
		}
		return nil
	})
	if waited := time.Since(began); err != nil || waited < time.Second {
		t.Errorf("a write to a half, after %v: %v", waited, err)
	}
	splitting.Wait()
	if c.IsPrimary(p) || token.Context().Err() == nil {
		t.Error("what was looked up before the split counts still")
	}
	if _, err := c.Acquire(t.Context(), p); !errors.Is(err, topology.ErrConflict) {
		t.Errorf("the partition of before: %v", err)
	}
}

// TestASlowWriteCallsASplitOff: the others wait no longer than a moment.
func TestASlowWriteCallsASplitOff(t *testing.T) { virtual(t, slowWriteOfASplit) }

func slowWriteOfASplit(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	owner, other, _ := ownerOf(t, nodes, "k")
	release := hold(t, owner, "k")
	began := time.Now()
	err := other.SplitPartitions(t.Context(), 32)
	if took := time.Since(began); !errors.Is(err, topology.ErrConflict) ||
		!strings.Contains(err.Error(), "called off") || took > 250*time.Millisecond {
		t.Errorf("after %v: %v", took, err)
	}
	for _, c := range nodes {
		if err := c.WaitVersion(t.Context(), other.Topology().Version); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"a", "b", "c", "d"} {
		o, _, _ := ownerOf(t, nodes, key)
		if err := o.Write(t.Context(), key, func(context.Context, Owned) error { return nil }); err != nil {
			t.Errorf("a write to %s: %v", key, err)
		}
	}
	if err := release(); err != nil {
		t.Errorf("the write that was in the way: %v", err)
	}
	if err := other.SplitPartitions(t.Context(), 32); err != nil {
		t.Errorf("without the write: %v", err)
	}
}
