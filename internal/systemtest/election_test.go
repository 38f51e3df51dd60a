package systemtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// The three owners crash in turn, while two web pods keep the quorum. Only the first two return.
func TestElection_PromotesAReplicaThatHasMissedNoWrite(t *testing.T) {
	for name, test := range map[string]struct {
		minInSync   int
		hasOwnStore bool
		wantElected bool
	}{
		"the last node refuses writes":       {wantElected: true},
		"the last node accepts writes":       {minInSync: 1},
		"the program has a store with hooks": {hasOwnStore: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 5, func(ck *clusterkit.ClusterKit) *replica.Table[int] {
					if test.hasOwnStore {
						ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
					}
					return replica.New[int](ck, "numbers", replica.Options{})
				}, func(i int, o *clusterkit.Options) { o.ForwardOnly = i >= 3 })
				time.Sleep(61 * time.Second)
				web, table := c.Node(3), c.App(3)
				must(t, web.Admin().Configure(t.Context(), clusterkit.Settings{MinInSyncReplicas: test.minInSync}))

				const keys = 50
				checkKeys := func() {
					t.Helper()
					checkServedWithoutLoss(t, web)
					for k := range keys {
						if got, err := table.Get(t.Context(), fmt.Sprint(k)); got != k || err != nil {
							t.Fatalf("key %d: got %v, %v", k, got, err)
						}
						must(t, table.Set(t.Context(), fmt.Sprint(k), k))
					}
				}
				c.Kill(1)
				for k := range keys {
					must(t, table.Set(t.Context(), fmt.Sprint(k), k))
				}
				c.Kill(2)
				time.Sleep(time.Second)
				c.Kill(0)
				c.Restart(1, 2)
				time.Sleep(time.Minute)
				for _, p := range web.Snapshot().Partitions {
					if (p.Primary != "") != test.wantElected {
						t.Fatalf("got %+v, want a primary: %v", p, test.wantElected)
					}
				}
				if test.wantElected {
					checkKeys()
				}

				c.Restart(0) // Its last entries begin epochs, and are no lost writes.
				c.WaitHealthy()
				checkKeys()
			})
		})
	}
}
