package catchup

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// The first row is the case of a small partition in the package comment.
func TestMeasureSize_PrefersAMuchSmallerSnapshot(t *testing.T) {
	for name, test := range map[string]struct {
		storedBytes int
		// during runs while the measurement is in flight.
		during func(*cluster)
		want   bool
	}{
		"small partition":           {10 * kB, func(*cluster) {}, true},
		"a third of the backlog":    {67 * kB, func(*cluster) {}, false},
		"too large to read":         {2 * minMeasuredBytes, func(*cluster) {}, false},
		"the primary is damaged":    {10 * kB, func(c *cluster) { c.isDamaged = true }, false},
		"the copy is removed":       {10 * kB, func(c *cluster) { c.copy.Remove() }, false},
		"commits wait for node-3":   {10 * kB, func(c *cluster) { c.primary.Require(c.follower) }, false},
		"node-3 has had a snapshot": {10 * kB, func(c *cluster) { c.copy.SnapshotStarting(1) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.store.Set(format.DataKey(1, "t", "a"), make([]byte, test.storedBytes))
			if c.copy.MeasureSize(layout); len(c.tasks) != 0 {
				t.Fatal("a copy without a backlog is measured")
			}
			c.stayAway(10)
			c.copy.MeasureSize(layout)
			test.during(c)
			c.runTasks()
			if (c.follower.State == replog.NeedsSnapshot) != test.want || (c.snapshotsPreferred == 1) != test.want {
				t.Errorf("got the follower %+v, want a snapshot: %t", *c.follower, test.want)
			}
			if c.copy.MeasureSize(layout); len(c.tasks) != 0 || c.tracker.isMeasuringSize {
				t.Error("the measurement has not ended permanently")
			}
		})
	}
}

func TestSnapshotProgress_ExtrapolatesTheRest(t *testing.T) {
	c := newCluster(t)
	c.primary.PreferSnapshot(c.follower)
	c.copy.SnapshotQueued(c.primary.Commit())
	c.copy.SnapshotStarting(c.primary.Commit())
	c.write(7)

	// One and a half of the four buckets have 3 MB, so 5 MB remain.
	c.copy.SnapshotProgress(layout.Span(0), 3000*kB, format.DataKey(1, "t", "a"))
	if got := c.copy.Status().BytesLeft; got != 5007*kB {
		t.Errorf("%d bytes are left, want 5 MB and 7 entries", got)
	}
	c.copy.SnapshotProgress(layout.Span(0), 1000*kB, nil)
	if got := c.copy.Status().BytesLeft; got != 7*kB {
		t.Errorf("%d bytes are left after the snapshot, want 7 entries", got)
	}
}

func TestCopy_FallsBehindAfterTwoWastedSnapshots(t *testing.T) {
	c := newCluster(t)
	c.log.SetSpace(0, 0)
	for wasted, want := range []bool{false, false, true} {
		c.write(2 * entriesInMemory)
		c.copy.SnapshotQueued(c.primary.Commit())
		c.copy.SnapshotEnded()
		if got := c.copy.IsFallingBehind(); got != want {
			t.Errorf("got %t after %d wasted snapshots", got, wasted)
		}
	}
}
