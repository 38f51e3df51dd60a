package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/storetest"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
	"github.com/skshohagmiah/clusterkit/examples/sync/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var must = storetest.Must

func start(t *testing.T, nodes int) (storetest.Cluster, *client.Client) {
	c := storetest.Start(t, nodes, open)
	kv := client.New(c.Client())
	t.Cleanup(func() { must(t, kv.Close()) })
	return c, kv
}

func wantValue(t *testing.T, kv *client.Client, key, want string) {
	t.Helper()
	if got, err := kv.Get(key); got != want || err != nil {
		t.Fatalf("%s: got %q, %v, want %q", key, got, err, want)
	}
}

func TestSync_KeepsEveryWriteThroughOneFailureAtATime(t *testing.T) {
	t.Run("client", func(t *testing.T) {
		clustertest.CheckStore(t, storetest.ThroughClient(t, open, client.New), storetest.AsInMain)
	})
	t.Run("nodes", func(t *testing.T) {
		clustertest.CheckStore(t, storetest.ThroughNodes(t, open), storetest.AsInMain)
	})
}

func TestSync_ReadsWhatThePrimaryHasMissed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 3)
		p, nodes := c.Locate("k")
		for _, node := range nodes[1:] {
			c.Merge(node, p, wire.Record{Key: "k", Value: "v", Exists: true, Version: 1})
			c.Delay(node, time.Millisecond) // The primary answers first.
		}
		wantValue(t, kv, "k", "v")
	})
}

func TestSync_CopiesWhatThePrimaryHasMissed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 3)
		p, nodes := c.Locate("k")
		for _, node := range nodes[1:] {
			c.Merge(node, p, wire.Record{Key: "k", Value: "v", Exists: true, Version: 1})
		}
		for _, node := range nodes[1:] {
			c.Restart(node)
			c.WaitHealthy()
		}
		wantValue(t, kv, "k", "v") // An earlier read would have repaired the primary.
	})
}

func TestSync_FailedWriteStaysOnceItWasRead(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 3)
		p, nodes := c.Locate("k")
		c.Merge(nodes[0], p, wire.Record{Key: "k", Value: "long value", Exists: true, Version: 1})
		for _, node := range nodes[1:] {
			c.Delay(node, time.Millisecond) // The node with the value answers first.
		}
		limited := wire.Request{Op: wire.Get, Record: wire.Record{Key: "k"}, Limit: 1}
		_, err := c.App(nodes[0]).Route(t.Context(), &limited)
		must(t, err)
		if got, ok := c.Merge(nodes[1], p)["k"]; ok {
			t.Errorf("a limited read has stored %+v", got)
		}
		wantValue(t, kv, "k", "long value")
		c.Kill(nodes[0])
		wantValue(t, kv, "k", "long value")
	})
}

func TestSync_FailedCopyDoesNotCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 5)
		must(t, kv.Set("k", "v"))
		p, nodes := c.Locate("k")
		c.Kill(nodes[2])
		c.WaitHealthy()
		c.Cut(nodes[1], nodes[2])
		c.Restart(nodes[2])
		time.Sleep(5 * time.Second)
		c.Heal()
		c.WaitHealthy()
		if got := c.Merge(nodes[2], p)["k"]; got.Value != "v" {
			t.Errorf("the restarted node has %+v", got)
		}
	})
}

func TestSync_RejectsAnotherTopology(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := start(t, 3)
		p, _ := c.Locate("k")
		pool := wire.NewPool(t.Context(), c.Client().DialStream)
		for _, version := range []uint64{p.Version - 1, p.Version, math.MaxUint64} {
			for _, op := range []wire.Op{wire.Get, wire.Put} {
				request := wire.Request{Op: op, Partition: p.ID, Topology: version, Record: wire.Record{Key: "k"}}
				if _, err := pool.Call(t.Context(), p.Primary, request); (err == nil) != (version == p.Version) {
					t.Errorf("%+v in version %d: got %v", request, p.Version, err)
				}
			}
		}
	})
}

func TestSync_LaterWriteBeatsAnyVersion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 3)
		p, nodes := c.Locate("k")
		pool := wire.NewPool(t.Context(), c.Client().DialStream)
		for i, record := range []wire.Record{
			{Version: time.Now().UnixNano()},
			{Version: time.Now().Add(time.Hour).UnixNano()},
			{Version: time.Now().Add(maxClockLead).UnixNano()},
			{Version: math.MaxInt64},
			{Epoch: 1},
		} {
			record.Key, record.Value, record.Exists = "k", "earlier", true
			request := wire.Request{Op: wire.Put, Partition: p.ID, Topology: p.Version, Record: record}
			for _, node := range nodes {
				_, _ = pool.Call(t.Context(), c.Node(node).GetMyNodeID(), request) // A node may refuse it.
			}
			must(t, kv.Set("k", fmt.Sprint(i)))
			wantValue(t, kv, "k", fmt.Sprint(i))
		}
	})
}

func TestSync_LoneNodeRefusesWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, kv := start(t, 1)
		err := kv.Set("k", "v")
		if !errors.Is(err, clusterkit.ErrUnavailable) || !strings.Contains(err.Error(), "start another node") {
			t.Errorf("Set: got %v", err)
		}
		if _, err := kv.Get("k"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("Get: got %v", err)
		}
	})
}

// startWithGap starts three nodes, and stores a write whose quorum were the nodes 1 and 2.
func startWithGap(t *testing.T) (storetest.Cluster, *client.Client) {
	c, kv := start(t, 3)
	p, _ := c.Locate("k")
	for _, node := range []int{1, 2} {
		c.Merge(node, p, wire.Record{Key: "k", Value: "v", Exists: true, Version: 1})
	}
	return c, kv
}

func TestSync_RefusesToShrinkFromThreeNodesToOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := startWithGap(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		results := make(chan error)
		for _, node := range []int{1, 2} {
			go func() { results <- c.Node(node).Leave(ctx) }()
		}
		err := errors.Join(<-results, <-results)
		t.Log(err)
		wantValue(t, kv, "k", "v")
		if err == nil {
			t.Error("both nodes have left")
		}
		must(t, kv.Set("k", "still writable"))
	})
}

func TestSync_TwoRemainingNodesEachGetEveryWrite(t *testing.T) {
	for name, remove := range map[string]func(*clusterkit.ClusterKit, context.Context) error{
		"leave": (*clusterkit.ClusterKit).Leave, "stop": (*clusterkit.ClusterKit).Shutdown,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, _ := startWithGap(t)
				must(t, remove(c.Node(2), t.Context()))
				time.Sleep(2 * mergeInterval)
				p, _ := c.Locate("k")
				if got := c.Merge(0, p)["k"]; got.Value != "v" {
					t.Errorf("node 0 has %+v, so the write would end with node 1", got)
				}
			})
		})
	}
}
