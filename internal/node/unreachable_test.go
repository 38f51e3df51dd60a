package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// firewalledStore is a fake replicated store. It can block incoming replication to one node, whose
// outgoing traffic still works.
type firewalledStore struct {
	nodes   map[string]*Node
	blocked atomic.Pointer[string]
}

func newFirewalledStore(nodes []*Node) *firewalledStore {
	s := &firewalledStore{nodes: make(map[string]*Node)}
	for _, node := range nodes {
		s.nodes[node.ID()] = node
	}
	return s
}

func (s *firewalledStore) copy(ctx context.Context, tr hooks.Transition) error {
	if tr.After != topology.RoleLearner {
		return nil
	}
	if tr.Primary == nil {
		return errors.New("no primary to copy from")
	}
	return s.nodes[tr.Primary.ID].Ownership.ServeCopy(ctx, tr.Partition, tr.Version, func() error { return nil })
}

func (s *firewalledStore) send(stamp topology.Stamp) func(context.Context, public.Node) error {
	return func(ctx context.Context, n public.Node) error {
		if blocked := s.blocked.Load(); blocked != nil && *blocked == n.ID {
			<-ctx.Done()
			return ctx.Err()
		}
		return s.nodes[n.ID].Ownership.Apply(ctx, stamp, func() error { return nil })
	}
}

// write writes to many partitions concurrently and returns the elapsed time.
func (s *firewalledStore) write(t *testing.T) time.Duration {
	t.Helper()
	began := time.Now()
	var writes sync.WaitGroup
	for i := range 200 {
		writes.Go(func() {
			key := fmt.Sprintf("key-%d", i)
			for {
				for _, node := range s.nodes {
					err := node.Ownership.Write(t.Context(), key, func(ctx context.Context, o Owned) error {
						return o.Replicate(ctx, s.send(o.Stamp))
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
	return time.Since(began)
}

// TestReplicate_DemotesUnreachableNode checks that a node loses its primary roles and in-sync status
// while a firewall blocks only its store, and regains them afterwards. The store uses nothing but
// Replicate and ServeCopy.
func TestReplicate_DemotesUnreachableNode(t *testing.T) {
	simulate(t, testReplicateDemotesUnreachableNode)
}

func testReplicateDemotesUnreachableNode(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	s := newFirewalledStore(nodes)
	for _, node := range nodes {
		node.OnTransition(s.copy)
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
		if took := s.write(t); took > ownership.ReplicaTimeout/2 {
			t.Errorf("writes wait %v for a node that is out of the in-sync set", took)
		}
		time.Sleep(time.Second)
	}
	topo := nodes[0].Topology()
	if u := topo.UnreachableNodes(); len(u) != 1 || u[0].Node != victim || len(u[0].MissedFrom) != 2 {
		t.Errorf("UnreachableNodes = %v, want %s reported by both other nodes", u, victim)
	}
	for _, p := range topo.Partitions {
		if r := p.Replica(victim); r != nil && r.State == topology.ReplicaInSync {
			t.Errorf("%s is in-sync on %s, and cannot take its writes", victim, p.ID)
		}
	}
	s.blocked.Store(nil)
	awaitTopology(t, nodes[0], "the cluster to recover", func(topo *topology.Topology) bool {
		return healthy(topo, 3) && primariesBalanced(topo) && len(topo.UnreachableNodes()) == 0
	})
}

// TestReplicate_StopsWaitingForRefusedLearner checks that a write stops waiting for an unreachable learner as soon as
// the primary refuses that learner its snapshot. The refusal does not change the topology, so nothing else ends the
// wait before ReplicaTimeout.
func TestReplicate_StopsWaitingForRefusedLearner(t *testing.T) {
	simulate(t, testReplicateStopsWaitingForRefusedLearner)
}

func testReplicateStopsWaitingForRefusedLearner(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	s := newFirewalledStore(nodes)
	owner, victim, _ := ownerOf(t, nodes, "k")
	mayCopy := make(chan struct{})
	victim.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
		if tr.After == topology.RoleLearner && !wakeup.Wait(ctx, mayCopy) {
			return ctx.Err()
		}
		return s.copy(ctx, tr)
	})
	write := func() {
		err := owner.Ownership.Write(t.Context(), "k", func(ctx context.Context, o Owned) error {
			return o.Replicate(ctx, s.send(o.Stamp))
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	s.blocked.Store(new(victim.ID()))
	write() // The victim misses this write, and becomes a learner.

	const requestDelay = ownership.ReplicaTimeout / 10
	time.AfterFunc(requestDelay, func() { close(mayCopy) })
	began := time.Now()
	write()
	if took := time.Since(began); took != requestDelay {
		t.Errorf("the write took %v, want %v: it must wait until the learner is refused, and no longer",
			took, requestDelay)
	}
}
