package catchup

import (
	"math"
	"testing"
	"time"
)

func TestCopyTrend_HasHysteresis(t *testing.T) {
	losing := copyTotals{bytesLeft: 1000, receiveRate: 100, writeRate: 200, running: 1}
	gaining := copyTotals{bytesLeft: 1000, receiveRate: 300, writeRate: 200, running: 1}
	recovering := losing
	recovering.lastGain = 10
	steps := []struct {
		totals    copyTotals
		intervals int
		want      bool
	}{
		{copyTotals{bytesLeft: 1000, running: 1}, 100, false},
		{losing, trendIntervals - 1, false},
		{recovering, 100, false},
		{losing, 100, true},
		{gaining, trendIntervals - 1, true},
		{gaining, 1, false},
	}
	var trend copyTrend
	for i, step := range steps {
		for range step.intervals {
			if trend = trend.after(step.totals); trend.behind != step.want {
				t.Fatalf("step %d: got %+v", i, trend)
			}
		}
	}
	if gaining.secondsLeft() != 10 || losing.secondsLeft() != -1 {
		t.Errorf("the estimates are %v and %v, want 10 and -1", gaining.secondsLeft(), losing.secondsLeft())
	}
}

// receiveFor has node-3 receive some kB per second, while the partition takes 20.
func (c *cluster) receiveFor(seconds, kBPerSecond int) {
	for range seconds {
		c.write(20)
		c.send(kBPerSecond / entriesPerPiece)
		c.pass(time.Second)
	}
}

// newReturnedCluster returns a cluster whose node-3 has just returned after 10 s, and has a new Copy.
func newReturnedCluster(t *testing.T) *cluster {
	c := newCluster(t)
	c.stayAway(10)
	c.copy.Remove()
	c.copy = c.link.AddCopy(c.tail, c.follower, c)
	c.pass(time.Second)
	return c
}

// This is the case under "Progress" in the package comment.
func TestTracker_EstimatesTheEndOfACopy(t *testing.T) {
	c := newReturnedCluster(t)
	c.receiveFor(1, 60)
	got := c.copy.Status()
	if got.BytesPerSecond != 60*kB || math.Round(got.SecondsLeft) != 5-1 || got.FallingBehind {
		t.Errorf("got %+v after one of five seconds at 60 kB per second", got)
	}

	c = newReturnedCluster(t)
	if c.receiveFor(7, 15); c.copy.IsFallingBehind() {
		t.Error("the copy is falling behind after 7 s")
	}
	c.receiveFor(1, 15)
	if got := c.copy.Status(); !got.FallingBehind || got.SecondsLeft != -1 {
		t.Errorf("got %+v after 8 s at 15 kB per second", got)
	}
}

func TestTracker_DoesNotBlameAFollowerThatWaits(t *testing.T) {
	c := newCluster(t)
	if c.stayAway(20); c.copy.IsFallingBehind() {
		t.Error("a paused copy is falling behind")
	}

	c.primary.PreferSnapshot(c.follower)
	c.copy.SnapshotQueued(c.primary.Commit())
	if c.receiveFor(20, 0); c.copy.IsFallingBehind() {
		t.Error("a queued snapshot is falling behind")
	}
	c.copy.SnapshotStarting(c.primary.Commit())
	if c.receiveFor(trendIntervals, 0); !c.copy.IsFallingBehind() {
		t.Error("a snapshot without progress is not falling behind")
	}
}
