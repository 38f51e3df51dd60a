package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func TestReportDamage_TransfersOnlyThatRole(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		victim, observer := pickVictim(t, c.form(3), false)
		before := victim.Topology()
		i := slices.IndexFunc(before.Partitions, func(p *topology.Partition) bool { return p.Primary == victim.ID() })

		started := time.Now()
		if err := victim.Host().ReportDamage(t.Context(), map[int]bool{i: true}, nil); err != nil {
			t.Fatal(err)
		}
		awaitTopology(t, observer, "the replica to leave the in-sync set", func(topo *topology.Topology) bool {
			return topo.Partitions[i].Replica(victim.ID()).State == topology.ReplicaLearner
		})
		took := time.Since(started)
		t.Logf("the transfer took %v", took)
		if took > 500*time.Millisecond {
			t.Error("the transfer took more than 500 ms")
		}
		if changes := topology.Diff(before, observer.Topology()); len(changes) != 1 {
			t.Errorf("%d partitions have changed, want 1", len(changes))
		}
		if reason := node.PendingReplicaWork(observer.Topology(), victim.ID(), false); reason != "" {
			t.Errorf("the node is not ready: %s", reason)
		}
		got := observer.Health().Find(public.ProblemDamaged, public.ProblemNoIntactReplica)
		if len(got) != 1 || got[0].Subject.Node != victim.ID() {
			t.Errorf("Problems = %v, want the damage on %s", got, victim.ID())
		}
	})
}
