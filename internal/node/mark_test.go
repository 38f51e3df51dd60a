package node

import (
	"context"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// TestMark_RequiresCurrentSession checks that the primary can mark a replica in sync only for the
// replica's current copy session.
func TestMark_RequiresCurrentSession(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		nodes := sim.cluster(t, 2)
		copySessions := make(chan uint64, 100)
		nodes[1].OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			if tr.After == topology.RoleLearner {
				copySessions <- tr.Session
				<-ctx.Done() // never finishes, so only Mark can complete the copy
			}
			return ctx.Err()
		})
		var owned *topology.Partition
		for _, p := range nodes[0].Topology().Partitions {
			if nodes[0].Ownership.IsPrimary(p) {
				owned = p
			}
		}
		token, err := nodes[0].Ownership.Lookups().Token(owned.Public())
		if err != nil {
			t.Fatal(err)
		}
		replicaID := nodes[1].ID()
		// Mark the replica as out of sync, which starts a new copy session.
		if err := nodes[0].Ownership.Mark(t.Context(), token, replicaID, 0, false); err != nil {
			t.Fatal(err)
		}
		session := <-copySessions
		err = nodes[0].Ownership.Mark(t.Context(), token, replicaID, session-1, true)
		if !errors.Is(err, topology.ErrConflict) {
			t.Errorf("Mark with an earlier session = %v, want ErrConflict", err)
		}
		if err := nodes[0].Ownership.Mark(t.Context(), token, replicaID, session, true); err != nil {
			t.Error(err)
		}
		if r := nodes[0].Topology().Partitions[owned.Index].Replica(replicaID); r.State != topology.ReplicaInSync {
			t.Errorf("replica state = %v, want in-sync", r.State)
		}
	})
}
