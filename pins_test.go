package clusterkit_test

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestMovePartition_StaysThroughARollingRestartUntilItsNodeCrashes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 4, func(*clusterkit.ClusterKit) {})
		c.WaitHealthy()
		key := c.keyOn(0)
		id := c.partitionOf(key).ID
		check := func(when string, want clusterkit.Pin) {
			t.Helper()
			c.WaitHealthy()
			p, got := c.partitionOf(key), clusterkit.PinNone
			if r := p.Replica(nodeID(2)); r != nil {
				got = r.Pin
			}
			if got != want || (want == clusterkit.PinPrimary && p.Primary != nodeID(2)) {
				t.Fatalf("%s: the primary is %s and node-2 has the pin %v, want the pin %v", when, p.Primary, got, want)
			}
		}

		must(t, c.Node(1).Admin().MovePartition(t.Context(), id, "", nodeID(2)))
		check("after the move", clusterkit.PinPrimary)
		for i := range c.Len() {
			must(t, c.Stop(i))
			must(t, c.Start(i))
			check("after the restart of "+nodeID(i), clusterkit.PinPrimary)
		}
		c.Kill(2)
		must(t, c.Start(2))
		check("after a crash", clusterkit.PinNone)

		err := c.Node(1).Admin().UnpinPartition(t.Context(), "partition-99")
		if !errors.Is(err, clusterkit.ErrNotFound) {
			t.Errorf("UnpinPartition of an unknown partition = %v, want ErrNotFound", err)
		}
	})
}
