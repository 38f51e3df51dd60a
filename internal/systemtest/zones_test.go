package systemtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// zonedCluster has a table on five nodes. The nodes 1 and 3 form the smaller of two zones.
type zonedCluster struct {
	*clustertest.Cluster[*replica.Table[int]]
	t *testing.T
}

// writeInTwoZones writes 200 keys, and checks after each that all partitions are in sync in both zones.
func (c zonedCluster) writeInTwoZones() {
	c.t.Helper()
	for i := range 200 {
		wantNoError(c.t, c.App(0).Set(c.t.Context(), fmt.Sprint(i), i))
		snapshot := c.Node(0).Snapshot()
		for _, p := range snapshot.Partitions {
			if !slices.ContainsFunc(p.Replicas, func(r clusterkit.Replica) bool {
				return r.State == clusterkit.ReplicaInSync &&
					snapshot.Node(r.Node).Zone != snapshot.Node(p.Primary).Zone
			}) {
				c.t.Fatalf("%s is in sync only in the zone of %s: %+v", p.ID, p.Primary, p.Replicas)
			}
		}
	}
}

func TestZones_ADistantZoneStaysInSyncUntilItIsLost(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	// With unequal delays, node 3 is also slow compared with the other node of its zone.
	for _, delays := range [][2]time.Duration{{15 * ms, 15 * ms}, {15 * ms, 120 * ms}} {
		t.Run(fmt.Sprint(delays), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := zonedCluster{clustertest.NewCluster(t, 5, func(ck *clusterkit.ClusterKit) *replica.Table[int] {
					return replica.New[int](ck, "rows", replica.Options{})
				}, func(i int, o *clusterkit.Options) { o.Zone = fmt.Sprint("zone-", i%2) }), t}
				time.Sleep(15 * time.Second) // The nodes become voters.
				c.Delay(1, delays[0])
				c.Delay(3, delays[1])
				c.writeInTwoZones()

				c.Partition(1, 3)
				c.WaitHealthy()
				for i := range 200 {
					if got, err := c.App(0).Get(t.Context(), fmt.Sprint(i)); err != nil || got != i {
						t.Fatalf("got %d and %v after the loss of a zone, want %d", got, err, i)
					}
					wantNoError(t, c.App(0).Set(t.Context(), fmt.Sprint(i), -i))
				}
			})
		})
	}
}
