package main

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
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
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 3)
		written := c.UnderLoad(storetest.PutWith(kv),
			func() { must(t, c.Start(3, 4)) },
			func() { c.Kill(0) },
			func() { c.Restart(0) },
			func() { c.Restart(1) },
			func() { c.Partition(2) },
			c.Heal,
			func() { must(t, c.Stop(3)) },
			func() { c.Restart(3) },
			func() { must(t, c.Node(4).Leave(t.Context())) },
		)
		for key, value := range written {
			p, nodes := c.Locate(key)
			copies := 0
			for _, node := range nodes {
				if record, ok := c.Merge(node, p)[key]; ok && record.Value == value {
					copies++
				}
			}
			if copies < 2 {
				t.Fatalf("%s is on %d nodes, want at least 2", key, copies)
			}
		}
	})
}

func TestSync_ReadsAndCopiesWhatThePrimaryHasMissed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 3)
		p, nodes := c.Locate("k")
		for _, node := range nodes[1:] {
			c.Merge(node, p, wire.Record{Key: "k", Value: "v", Exists: true, Version: 1})
			c.Delay(node, time.Millisecond) // The primary answers first.
		}
		wantValue(t, kv, "k", "v")
		c.Heal()
		for _, node := range nodes[1:] {
			c.Restart(node)
			c.WaitHealthy()
			wantValue(t, kv, "k", "v")
		}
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

func TestSync_KeepsWritesWhenTheClusterShrinks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, kv := start(t, 3)
		p, _ := c.Locate("k")
		leaving := []int{1, 2} // They were the quorum of a write.
		for _, node := range leaving {
			c.Merge(node, p, wire.Record{Key: "k", Value: "v", Exists: true, Version: 1})
		}
		for _, node := range leaving {
			must(t, c.Node(node).Leave(t.Context()))
		}
		wantValue(t, kv, "k", "v")
	})
}
