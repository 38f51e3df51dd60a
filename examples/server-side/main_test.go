package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/storetest"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var must = storetest.Must

// differences lists the replicas whose digest in /kv/stats is not that of the partition's first replica.
func differences(t *testing.T, c storetest.Cluster) (different []kvapi.PartitionStats) {
	digests := make(map[string]string)
	for _, node := range c.Running() {
		stats, err := c.App(node).Stats()
		must(t, err)
		for _, p := range stats.(kvapi.Stats).Partitions {
			if first, ok := digests[p.Partition]; !ok {
				digests[p.Partition] = p.Digest
			} else if first != p.Digest {
				different = append(different, p)
			}
		}
	}
	return different
}

func wantConverged(t *testing.T, c storetest.Cluster) {
	t.Helper()
	time.Sleep(3 * time.Second)
	c.WaitHealthy()
	if different := differences(t, c); len(different) > 0 {
		t.Fatalf("replicas differ: %+v", different)
	}
}

func put(t *testing.T, c storetest.Cluster, node int, key, value string) error {
	_, err := c.App(node).Set(t.Context(), key, []byte(value))
	return err
}

func TestServerSide_PlannedChangesLoseNothing(t *testing.T) {
	store := storetest.ThroughNodes(t, open)
	store.Promise = clustertest.SurvivesPlannedChanges
	clustertest.CheckStore(t, store, storetest.AsInMain)
}

// Each follower has a write that the other lacks, so one has more than the next primary.
func TestServerSide_ReplicasConvergeAfterACrash(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := storetest.Start(t, 3, open)
		must(t, put(t, c, 0, "k", "replicated"))
		wantConverged(t, c)
		p, nodes := c.Locate("k")
		for _, node := range nodes[1:] {
			c.Merge(node, p, wire.Record{Key: fmt.Sprint(node), Exists: true, Epoch: p.Epoch, Version: 1})
		}
		if len(differences(t, c)) == 0 {
			t.Fatal("different replicas have the same digest")
		}
		c.Kill(nodes[0])
		wantConverged(t, c)
		if got, _, err := c.App(nodes[1]).Get(t.Context(), "k"); string(got) != "replicated" {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestServerSide_FormerPrimaryIsFenced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := storetest.Start(t, 3, open)
		p, nodes := c.Locate("k")
		c.Partition(nodes[0])
		must(t, put(t, c, nodes[0], "k", "within the lease"))
		c.WaitHealthy()
		if err := put(t, c, nodes[0], "k", "after the lease"); !errors.Is(err, clusterkit.ErrUnavailable) {
			t.Errorf("a write on the former primary: got %v", err)
		}
		c.Heal()
		wantConverged(t, c)
		late := wire.Request{Op: wire.Replicate, Partition: p.ID, Epoch: p.Epoch}
		pool := wire.NewPool(t.Context(), c.App(nodes[0]).Store.Dial)
		for _, node := range nodes {
			if _, err := pool.Call(t.Context(), c.Node(node).GetMyNodeID(), late); err == nil {
				t.Errorf("node %d has accepted a batch of an old epoch", node)
			}
		}
	})
}

func TestServerSide_ReplicaThatMissesABatchCopiesAgain(t *testing.T) {
	for follower := 1; follower <= 2; follower++ { // One of them may lead Raft, so that the cut causes a failover.
		bubble.Test(t, func(t *testing.T) {
			c := storetest.Start(t, 5, open)
			_, nodes := c.Locate("k")
			c.Cut(nodes[0], nodes[follower])
			must(t, put(t, c, nodes[0], "k", "v"))
			time.Sleep(7 * time.Second) // The first copies fail too.
			c.Heal()
			wantConverged(t, c)
		})
	}
}

func TestServerSide_LimitedReadOmitsLargeValues(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := storetest.Start(t, 3, open)
		must(t, put(t, c, 0, "k", strings.Repeat("v", 100)))
		for limit, want := range map[int]int{0: 100, 10: 11, 100: 100} {
			request := wire.Request{Op: wire.Get, Record: wire.Record{Key: "k"}, Limit: limit}
			if got, err := c.App(1).Route(t.Context(), &request); len(got.Record.Value) != want {
				t.Errorf("limit %d: got %+v, %v, want %d bytes", limit, got, err, want)
			}
		}
	})
}
