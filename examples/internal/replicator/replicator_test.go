package replicator

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/mapstore"
	"github.com/skshohagmiah/clusterkit/examples/internal/storetest"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var must = storetest.Must

// The hash tag keeps both keys in one partition.
const firstKey, secondKey = "{k}1", "{k}2"

// fixture is a partition on three nodes, whose stores can fail while the nodes stay healthy.
type fixture struct {
	storetest.Cluster
	t         *testing.T
	partition *clusterkit.Partition
	primary   int
	followers []int
	broken    sync.Map // has the *ClusterKit of each node that fails its batches and copies
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t}
	f.Cluster = storetest.Start(t, 3, f.open)
	p, nodes := f.Locate(firstKey)
	f.partition, f.primary, f.followers = p, nodes[0], nodes[1:]
	return f
}

func (f *fixture) open(ctx context.Context, ck *clusterkit.ClusterKit) (mapstore.API, error) {
	store := mapstore.New(ck)
	r, errBroken := New(ctx, ck, store), errors.New("the store is broken")
	ck.OnTransition(func(ctx context.Context, t clusterkit.Transition) error {
		if t.After != clusterkit.RoleLearner {
			return r.Transition(ctx, t)
		}
		if _, isBroken := f.broken.Load(ck); isBroken {
			return errBroken
		}
		return r.Copy(ctx, t.PartitionID, t.Primary)
	})
	err := store.ServeNodes(func(_ context.Context, request wire.Request) (wire.Response, error) {
		if _, isBroken := f.broken.Load(ck); isBroken {
			return wire.Response{}, errBroken
		}
		return wire.Response{}, r.Accept(request)
	})
	route := func(ctx context.Context, request *wire.Request) (wire.Response, error) {
		return r.Execute(ctx, *request)
	}
	return mapstore.API{Store: store, Route: route}, err
}

func (f *fixture) write(key string) {
	f.t.Helper()
	_, err := f.App(f.primary).Set(f.t.Context(), key, []byte("v"))
	must(f.t, err)
}

func (f *fixture) await(what string, condition func() bool) {
	f.t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !condition(); time.Sleep(batchInterval) {
		if time.Now().After(deadline) {
			f.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (f *fixture) awaitKey(node int, key string) {
	f.t.Helper()
	f.await(key, func() bool { return f.Merge(node, f.partition)[key].Exists })
}

func (f *fixture) latest() *clusterkit.Partition {
	return f.Node(f.primary).Snapshot().Partitions[f.partition.Index]
}

// missOnBothFollowers writes firstKey while both followers are broken. It returns the one whose mark was refused.
func (f *fixture) missOnBothFollowers() (successor int) {
	for _, node := range f.followers {
		f.broken.Store(f.Node(node), true)
	}
	f.write(firstKey)
	f.await("a mark", func() bool { return f.latest().InSync() == 2 })
	if f.latest().Replica(f.Node(f.followers[0]).GetMyNodeID()).State == clusterkit.ReplicaInSync {
		return f.followers[0]
	}
	return f.followers[1]
}

func TestReplicator_SendsAChangeAgainAfterARefusedMark(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t)
		successor := f.missOnBothFollowers()
		f.broken.Delete(f.Node(successor))
		f.awaitKey(successor, firstKey)
	})
}

func TestReplicator_RefusedMarkDoesNotStarveOtherReplicas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t)
		must(t, f.Node(f.primary).Admin().Configure(t.Context(), clusterkit.Settings{MinInSyncReplicas: 3}))
		f.broken.Store(f.Node(f.followers[0]), true)
		for _, key := range []string{firstKey, secondKey} {
			f.write(key)
			f.awaitKey(f.followers[1], key)
		}
		f.broken.Clear()
		f.awaitKey(f.followers[0], firstKey)
		f.awaitKey(f.followers[0], secondKey)
	})
}

func TestReplicator_HandoverWaitsForAChangeWhoseMarkWasRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t)
		successor := f.missOnBothFollowers()
		time.AfterFunc(time.Second, f.broken.Clear)
		must(t, f.Stop(f.primary))
		f.WaitHealthy()
		f.awaitKey(successor, firstKey)
	})
}

// The cluster suspends a primary that reaches no follower, and so begins a handover by itself.
// It outlasts RoleChangeTimeout, but the successor lacks the change.
func TestReplicator_SuspendedPrimaryKeepsItsChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.missOnBothFollowers()
		time.Sleep(2 * time.Minute)
		f.broken.Clear()
		f.WaitHealthy()
		for _, node := range f.Running() {
			if !f.Merge(node, f.partition)[firstKey].Exists {
				t.Errorf("node %d lacks the acknowledged write", node)
			}
		}
	})
}
