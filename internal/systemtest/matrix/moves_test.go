package matrix

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

const (
	movingNodes      = 4
	movingPartitions = 64
	movingClients    = 8
)

// movingCluster runs a volatile hookStore with two replicas of each partition.
type movingCluster struct {
	*clustertest.Cluster[*hookStore]
	t *testing.T
}

// TestPlannedMovesLoseNothing moves primaries and replicas under load, and then restarts nodes one
// at a time. Every read must return the last acknowledged value.
func TestPlannedMovesLoseNothing(t *testing.T) {
	moves := 2_000
	if bubble.RaceEnabled || testing.Short() {
		moves = 200 // make test-long runs all of them
	}
	bubble.Test(t, func(t *testing.T) {
		c := newMovingCluster(t)
		ctx, cancel := context.WithCancel(t.Context())
		var load sync.WaitGroup
		stopLoad := func() { cancel(); load.Wait() }
		defer stopLoad()
		written := make([]map[string]string, movingClients)
		for client := range written {
			load.Go(func() { written[client] = c.runClient(ctx, client) })
		}
		newPrimaries := c.movePartitions(moves)
		stopLoad()
		c.WaitHealthy()

		for i := 1; i < movingNodes; i++ { // No writes run here, because a write could repair a missing key.
			if err := c.Stop(i); err != nil {
				t.Fatal(err)
			}
			c.Restart(i)
			c.WaitHealthy()
		}
		keys := 0
		for _, values := range written {
			for key, value := range values {
				keys++
				c.checkValue(c.App(keys%movingNodes), key, value)
			}
		}
		t.Logf("%d keys, %d new primaries", keys, newPrimaries)
		if keys < 100 || newPrimaries < moves/4 {
			t.Errorf("got %d keys and %d primary changes, want at least 100 and %d", keys, newPrimaries, moves/4)
		}
	})
}

func newMovingCluster(t *testing.T) *movingCluster {
	declare := func(node *clusterkit.ClusterKit) *hookStore {
		return newHookStore(process{t: t, node: node, copies: new(copies)}, "", 0)
	}
	cluster := clustertest.NewCluster(t, movingNodes, declare, func(_ int, o *clusterkit.Options) {
		o.Storage = clusterkit.StorageVolatile
		o.Config.PartitionCount = movingPartitions
		o.Config.ReplicationFactor = 2
	})
	return &movingCluster{Cluster: cluster, t: t}
}

// runClient writes keys that no other client uses through random nodes, until ctx is done. It verifies each key
// before overwriting it, and returns the acknowledged values.
func (c *movingCluster) runClient(ctx context.Context, client int) map[string]string {
	random := rand.New(rand.NewPCG(uint64(client), 1))
	written := make(map[string]string)
	for n := 1; ctx.Err() == nil; n++ {
		key, value := fmt.Sprintf("%d-%d", client, random.IntN(500)), fmt.Sprint("v", n)
		if before, found := written[key]; found {
			c.checkValue(c.App(random.IntN(movingNodes)), key, before)
		}
		c.ask(c.App(random.IntN(movingNodes)), request{Op: "write", Key: key, Record: record{Value: value}})
		written[key] = value
		time.Sleep(time.Duration(random.IntN(2000)) * time.Microsecond)
	}
	return written
}

func (c *movingCluster) ask(store *hookStore, r request) response {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	result, err := store.askPrimary(ctx, r)
	if err != nil {
		c.t.Errorf("%s %s: %v", r.Op, r.Key, err)
	}
	return result
}

func (c *movingCluster) checkValue(store *hookStore, key, want string) {
	if got := c.ask(store, request{Op: "read", Key: key}).Value; got != want {
		c.t.Errorf("key %s has the value %q, want the acknowledged value %q", key, got, want)
	}
}

// movePartitions starts count moves of random partitions to random nodes. It also splits all
// partitions twice: after a quarter of the moves, and after half. It returns how many changes of a primary it has seen.
func (c *movingCluster) movePartitions(count int) (newPrimaries int) {
	random := rand.New(rand.NewPCG(1, 1))
	node := c.Node(0)
	partitions := node.Snapshot().Partitions
	deadline := time.Now().Add(10 * time.Minute)
	for moves, splits := 0, 0; moves < count; time.Sleep(time.Duration(1+random.IntN(4)) * time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("only %d moves and %d splits have started in time", moves, splits)
		}
		if splits < 2 && moves > (splits+1)*count/4 {
			if c.hasStarted(node.Admin().SplitPartitions(c.t.Context(), movingPartitions<<(splits+1))) {
				splits++
			}
			continue
		}
		before := partitions
		partitions = node.Snapshot().Partitions
		newPrimaries += countNewPrimaries(before, partitions)
		p, to := partitions[random.IntN(len(partitions))], nodeID(random.IntN(movingNodes))
		if to != p.Primary && p.Move == nil && c.hasStarted(node.Admin().MovePartition(c.t.Context(), p.ID, "", to)) {
			moves++
		}
	}
	return newPrimaries
}

// hasStarted interprets the result of a move or a split, which conflicts with the moves in progress.
func (c *movingCluster) hasStarted(err error) bool {
	if err != nil && !errors.Is(err, clusterkit.ErrConflict) {
		c.t.Fatal(err)
	}
	return err == nil
}

// countNewPrimaries returns how many partitions of before have another primary in after.
func countNewPrimaries(before, after []*clusterkit.Partition) (count int) {
	for i, p := range before {
		if p.Primary != after[i].Primary {
			count++
		}
	}
	return count
}
