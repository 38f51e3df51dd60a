package systemtest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// keyStore is a set of keys that follows the rules of docs/own-protocol.md.
type keyStore struct {
	ck      *clusterkit.ClusterKit
	keys    sync.Map // the partition of each key
	isDown  atomic.Bool
	refused atomic.Int32
}

func (s *keyStore) put(key, partition any) error {
	if s.isDown.Load() {
		s.refused.Add(1)
		return errStoreRefuses
	}
	s.keys.Store(key, partition)
	return nil
}

// copyFrom returns a second after it has read the source, so that writes can fall in between.
func (s *keyStore) copyFrom(ctx context.Context, source *keyStore, tr clusterkit.Transition) error {
	err := source.ck.WaitVersion(ctx, tr.Version)
	for key, partition := range source.keys.Range {
		if err == nil && partition == tr.Partition {
			err = s.put(key, partition)
		}
	}
	time.Sleep(time.Second)
	return err
}

type keyStoreCluster struct {
	*clustertest.Cluster[*keyStore]
	t       *testing.T
	stores  map[string]*keyStore
	written []string
}

func newKeyStoreCluster(t *testing.T, nodes int, hasTables bool) *keyStoreCluster {
	c := &keyStoreCluster{t: t, stores: make(map[string]*keyStore)}
	for i := range nodes {
		c.stores[nodeID(i)] = new(keyStore)
	}
	c.Cluster = clustertest.NewCluster(t, nodes, func(ck *clusterkit.ClusterKit) *keyStore {
		s := c.stores[ck.GetMyNodeID()]
		s.ck = ck
		if hasTables {
			replica.New[int](ck, "numbers", replica.Options{})
		}
		ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
			if tr.After != clusterkit.RoleLearner {
				return nil
			}
			return s.copyFrom(ctx, c.stores[tr.Primary.ID], tr)
		})
		return s
	})
	time.Sleep(15 * time.Second)
	return c
}

// writeFor makes 20 writes per second. They may fail only on a primary that is broken or has just lost its role.
func (c *keyStoreCluster) writeFor(duration time.Duration) {
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		key := fmt.Sprint(time.Now().UnixNano())
		p, _ := c.Node(0).GetPartition(key)
		s := c.stores[p.Primary]
		err := s.ck.Write(c.t.Context(), key, func(ctx context.Context, token clusterkit.FencingToken) error {
			err := s.put(key, p.Index)
			for _, node := range s.ck.GetReplicas(p) {
				if err == nil && c.stores[node.ID].put(key, p.Index) != nil {
					err = s.ck.MarkOutOfSync(ctx, token, node.ID)
				}
			}
			return err
		})
		if err == nil {
			c.written = append(c.written, key)
		} else if !s.isDown.Load() && !errors.Is(err, clusterkit.ErrNotPrimary) {
			c.t.Fatal(err)
		}
	}
}

func (c *keyStoreCluster) report(impairment clusterkit.Impairment) {
	must(c.t, c.Node(1).ReportImpairment(c.t.Context(), impairment))
}

// wantCopies checks that every write has enough in-sync replicas, and is on each of them.
func (c *keyStoreCluster) wantCopies(count int) {
	c.t.Helper()
	for _, key := range c.written {
		p, _ := c.Node(0).GetPartition(key)
		for _, r := range p.Replicas {
			if _, ok := c.stores[r.Node].keys.Load(key); !ok && r.State == clusterkit.ReplicaInSync {
				c.t.Fatalf("%s is in sync without a write to %s", r.Node, p.ID)
			}
		}
		if p.InSync() < count {
			c.t.Fatalf("%s has the replicas %+v, want %d in sync", p.ID, p.Replicas, count)
		}
	}
}

func TestStoreDown_WritesSkipItsLearners(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newKeyStoreCluster(t, 3, false)
		for _, outage := range []time.Duration{0, 3 * time.Minute} {
			c.App(1).isDown.Store(true)
			c.report(clusterkit.ImpairmentStoreDown)
			c.writeFor(10 * time.Second)
			version := c.Node(0).Snapshot().Version
			c.App(1).refused.Store(0)
			c.writeFor(10 * time.Second)
			commits, calls := c.Node(0).Snapshot().Version-version, c.App(1).refused.Load()
			if commits > 0 || calls > 0 {
				t.Errorf("the writes cost %d commits and %d calls of the broken store", commits, calls)
			}
			c.writeFor(outage)
			c.App(1).isDown.Store(false)
			c.report(clusterkit.ImpairmentNone)
			c.writeFor(10 * time.Second)
			c.wantCopies(3)
		}
	})
}

// The store works during the report, so its copies could succeed without the writes that skip it.
func TestStoreDown_NoCopySpansTheReport(t *testing.T) {
	for _, hasTables := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			c := newKeyStoreCluster(t, 3, hasTables)
			for _, duration := range []time.Duration{500 * time.Millisecond, 5 * time.Second} {
				must(t, c.Node(1).ReportDataLoss(t.Context())) // All its replicas begin to copy.
				c.writeFor(200 * time.Millisecond)
				c.report(clusterkit.ImpairmentStoreDown)
				c.writeFor(duration)
				c.wantCopies(2)
				c.report(clusterkit.ImpairmentNone)
				c.writeFor(5 * time.Second)
				c.wantCopies(3)
			}
		})
	}
}

func TestStoreDown_SpareNodesReplaceItsReplicas(t *testing.T) {
	for _, impairment := range []clusterkit.Impairment{clusterkit.ImpairmentStoreDown, clusterkit.ImpairmentNone} {
		t.Run("report="+string(impairment), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newKeyStoreCluster(t, 5, false)
				c.App(1).isDown.Store(true)
				c.report(impairment)
				c.writeFor(2 * time.Minute)
				c.wantCopies(3)
			})
		})
	}
}
