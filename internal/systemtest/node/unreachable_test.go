package node_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// firewalledStore is a fake replicated store. It can block incoming writes and copies to one node, whose
// outgoing traffic still works.
type firewalledStore struct {
	nodes   []*Node
	blocked atomic.Pointer[string]
}

func (s *firewalledStore) isBlocked(nodeID string) bool {
	blocked := s.blocked.Load()
	return blocked != nil && *blocked == nodeID
}

// copyHook returns the OnTransition hook of a node.
func (s *firewalledStore) copyHook(nodeID string) func(context.Context, hooks.Transition) error {
	return func(_ context.Context, tr hooks.Transition) error {
		if tr.After == topology.RoleLearner && s.isBlocked(nodeID) {
			return errors.New("the primary cannot connect")
		}
		return nil
	}
}

// replicate removes the blocked node from the in-sync set of the token's partition.
func (s *firewalledStore) replicate(ctx context.Context, primary *Node, token Token) error {
	lookups := primary.Ownership.Lookups()
	for _, replica := range lookups.GetReplicas(lookups.Topology().Partitions[token.Partition]) {
		if s.isBlocked(replica.ID) {
			return primary.Ownership.MarkOutOfSync(ctx, token, replica.ID)
		}
	}
	return nil
}

// write writes to many partitions concurrently.
func (s *firewalledStore) write(t *testing.T) {
	t.Helper()
	var writes sync.WaitGroup
	for i := range 200 {
		writes.Go(func() {
			key := fmt.Sprintf("key-%d", i)
			for {
				for _, node := range s.nodes {
					err := node.Ownership.Write(t.Context(), key, func(ctx context.Context, token Token) error {
						return s.replicate(ctx, node, token)
					})
					if err == nil {
						return
					}
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	writes.Wait()
}

// TestMark_DemotesUnreachableNode checks that a node loses its primary roles and in-sync status
// while a firewall blocks only its store, and regains them afterwards. The store uses nothing but
// Write, Mark and a hook.
func TestMark_DemotesUnreachableNode(t *testing.T) {
	run(t, testMarkDemotesUnreachableNode)
}

func testMarkDemotesUnreachableNode(t *testing.T, c *cluster) {
	nodes := c.form(3)
	s := &firewalledStore{nodes: nodes}
	for _, node := range nodes {
		node.OnTransition(s.copyHook(node.ID()))
	}
	victim := nodes[2].ID()
	s.blocked.Store(&victim)
	blockedAt := time.Now()
	s.write(t)
	awaitTopology(t, nodes[0], "other nodes to take over as primaries", func(topo *topology.Topology) bool {
		for _, p := range topo.Partitions {
			if p.Primary == victim || p.Primary == "" { // it accepts writes until its last handover completes
				return false
			}
		}
		return true
	})
	if took := time.Since(blockedAt); took > 3*time.Second {
		t.Errorf("the node lost its primary roles after %v, want at most 3s", took)
	}
	s.write(t) // the new primaries now detect the blocked node too
	for range 10 {
		s.write(t)
		time.Sleep(time.Second)
	}
	topo := nodes[0].Topology()
	if s := topo.Node(victim).Suspension; s.Phase != topology.PhaseFailing || s.Reason != topology.SuspendedLagging {
		t.Errorf("%s has the suspension %+v, want it to be lagging", victim, s)
	}
	for _, p := range topo.Partitions {
		if r := p.Replica(victim); r != nil && r.State == topology.ReplicaInSync {
			t.Errorf("%s is in-sync on %s, and cannot take its writes", victim, p.ID)
		}
	}
	s.blocked.Store(nil)
	awaitTopology(t, nodes[0], "the cluster to recover", func(topo *topology.Topology) bool {
		return healthy(topo, 3) && primariesBalanced(topo) && !topo.Node(victim).Suspension.InForce()
	})
}
