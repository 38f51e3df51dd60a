package systemtest

import (
	"errors"
	"testing"
	"time"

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
		eventually(t, "the cluster has seen the crash", func() bool { return !raftState(c.Node(0)).Active(nodeID(2)) })
		must(t, c.Start(2))
		check("after a crash", clusterkit.PinNone)

		err := c.Node(1).Admin().UnpinPartition(t.Context(), "partition-99")
		if !errors.Is(err, clusterkit.ErrNotFound) {
			t.Errorf("UnpinPartition of an unknown partition = %v, want ErrNotFound", err)
		}
	})
}

// The last nodes have no quorum, so they cannot tell the cluster that their stops are graceful.
func TestMovePartition_StaysThroughAStopOfTheWholeCluster(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		size, pinned int
		starts       [][]int // 10 s apart
	}{
		"start together":      {3, 2, [][]int{{0, 1, 2}}},
		"pinned node is last": {3, 2, [][]int{{0, 1}, {2}}},
		"five nodes":          {5, 3, [][]int{{4}, {1}, {0}, {3, 2}}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, test.size, func(*clusterkit.ClusterKit) {})
				// Healing may replace the replica of a node that starts late, which rightly ends its pin.
				must(t, c.Node(0).Admin().Configure(t.Context(), clusterkit.Settings{HealAfter: -1}))
				key, pinned := c.keyOn(0), nodeID(test.pinned)
				must(t, c.Node(0).Admin().MovePartition(t.Context(), c.partitionOf(key).ID, "", pinned))
				c.WaitHealthy()
				for i := range test.size {
					must(t, c.Stop(i))
				}
				for _, nodes := range test.starts {
					c.Restart(nodes...)
					time.Sleep(10 * time.Second)
				}
				c.WaitHealthy()
				if p := c.partitionOf(key); p.Primary != pinned || p.Replica(pinned).Pin != clusterkit.PinPrimary {
					t.Errorf("got %+v, want the primary role pinned on %s", p, pinned)
				}
			})
		})
	}
}
