package catchup

import (
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// This is the first case in the package comment.
func TestLog_SendsOnlyWhatAFollowerHasMissed(t *testing.T) {
	c := newCluster(t)
	for range 5 {
		c.write(20)
		c.catchUp()
	}
	if c.disk.writes != 0 {
		t.Fatalf("a healthy cluster has written %d files", c.disk.writes)
	}

	c.stayAway(10)
	if len(c.disk.files) != 9 || c.log.Bytes() != 180*kB {
		t.Fatalf("the log has %d bytes in %d files, want the last nine trims", c.log.Bytes(), len(c.disk.files))
	}
	sent := c.send(18)
	c.pass(uptime.TickInterval)
	if len(c.disk.files) != 4 {
		t.Errorf("%d files remain after %d entries, want 4", len(c.disk.files), sent)
	}
	if sent += c.catchUp(); sent != 200 || c.piecesReady == 0 {
		t.Errorf("the primary has sent %d entries and announced %d pieces, want 200 entries", sent, c.piecesReady)
	}
	c.wantOutcome(false)
	c.pass(uptime.TickInterval)
	c.wantNothingLeft()
}

func TestLog_OfAVolatileNodeUsesNoFiles(t *testing.T) {
	c := newCluster(t)
	c.log.config.Volatile = true
	c.isDiskBlocked = true
	c.stayAway(10)
	c.wantOutcome(false)
	c.pass(uptime.TickInterval)
	c.wantNothingLeft()
	if len(c.tasks) > 0 {
		t.Errorf("the log has started %d tasks", len(c.tasks))
	}
}

func TestLog_FallsBackToASnapshot(t *testing.T) {
	for name, fault := range map[string]func(*cluster){
		"a write fails": func(c *cluster) {
			c.disk.isFailing = true
			c.write(20)
			if !c.tail.IsEmpty() {
				c.t.Error("the tail keeps pieces before a gap")
			}
			c.disk.isFailing = false
		},
		"a read fails":       func(c *cluster) { c.disk.isFailing = true },
		"a bit flips":        func(c *cluster) { c.disk.files[3][100] ^= 1 },
		"files are mixed up": func(c *cluster) { c.disk.files[3] = c.disk.files[4] },
		"writes are too slow": func(c *cluster) {
			c.isDiskBlocked = true
			c.stayAway(4)
		},
		"a read blocks": func(c *cluster) {
			c.isDiskBlocked = true
			c.copy.Schedule()
			c.pass(readTimeout)
		},
		"the budget shrinks": func(c *cluster) { c.log.SetSpace(50*kB, 1<<30) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.stayAway(5)
			fault(c)
			c.isDiskBlocked = false
			c.wantOutcome(true)

			c.copy.SnapshotQueued(c.primary.Commit())
			c.pass(uptime.TickInterval)
			c.wantNothingLeft()
		})
	}
}

func TestSetSpace_LeavesRoomForStorage(t *testing.T) {
	for name, test := range map[string]struct {
		isVolatile         bool
		limit, spare, want int64
	}{
		"enough room":            {limit: 180 * kB, spare: 180 * kB, want: 180 * kB},
		"limit":                  {limit: 110 * kB, spare: 1 << 30, want: 100 * kB},
		"half of the free space": {limit: 1 << 30, spare: 60 * kB, want: 120 * kB},
		"full":                   {limit: 1 << 30, spare: -200 * kB},
		"volatile":               {isVolatile: true, limit: 1 << 30, spare: 240 * kB, want: 60 * kB},
	} {
		c := newCluster(t)
		c.log.config.Volatile = test.isVolatile
		c.stayAway(10)
		if c.log.SetSpace(test.limit, test.spare); c.log.Bytes() != test.want {
			t.Errorf("%s: the log keeps %d bytes, want %d", name, c.log.Bytes(), test.want)
		}
	}
}

func TestLog_KeepsAFileUntilItsReadHasFinished(t *testing.T) {
	c := newCluster(t)
	c.stayAway(5)
	c.copy.Schedule()
	read := c.tasks[0]
	c.tasks = nil
	c.log.SetSpace(0, 0)
	c.runTasks()
	if err := read.Run(&c.disk, nil); err != nil {
		t.Fatal(err)
	}
	read.Finish(nil)
	c.wantOutcome(true)
	c.wantNothingLeft()
}

func (c *cluster) checkInvariants(t *rapid.T) {
	end := c.primary.Oldest()
	for _, p := range c.tail.pieces {
		if p.prev.Index != end {
			t.Fatalf("a piece starts after entry %d, want %d", p.prev.Index, end)
		}
		end = p.last.Index
		if slices.ContainsFunc(p.entries, func(e replog.Entry) bool { return e.Epoch != p.last.Epoch }) {
			t.Fatalf("the piece up to %v has several epochs", p.last)
		}
	}
	if base := c.primary.Log().Base().Index; end != base {
		t.Fatalf("the pieces end at entry %d, and the log in memory starts after %d", end, base)
	}
	if c.log.Bytes() > c.log.budget {
		t.Fatalf("the log has %d bytes, and a budget of %d", c.log.Bytes(), c.log.budget)
	}
}

func TestLog_HasNoGapsAndLeavesNothingBehind(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newCluster(t)
		waits := []time.Duration{uptime.TickInterval, time.Second, readTimeout}
		t.Repeat(map[string]func(*rapid.T){
			"write":  func(t *rapid.T) { c.write(rapid.IntRange(1, 40).Draw(t, "entries")) },
			"send":   func(t *rapid.T) { c.send(rapid.IntRange(1, 5).Draw(t, "messages")) },
			"wait":   func(t *rapid.T) { c.pass(rapid.SampledFrom(waits).Draw(t, "duration")) },
			"block":  func(t *rapid.T) { c.isDiskBlocked = rapid.Bool().Draw(t, "blocked") },
			"fail":   func(t *rapid.T) { c.disk.isFailing = rapid.Bool().Draw(t, "failing") },
			"budget": func(t *rapid.T) { c.log.SetSpace(rapid.Int64Range(0, 300).Draw(t, "kB")*kB, 1<<30) },
			"new epoch": func(*rapid.T) {
				view := replog.View{Epoch: c.primary.Epoch() + 1, Primary: true, Session: 1}
				view.Members = []replog.Member{c.follower.Member}
				c.copy.Remove()
				c.primary.SetView(view)
				c.follower = c.primary.Followers()[0]
				c.copy = c.link.AddCopy(c.tail, c.follower, c)
			},
			"": c.checkInvariants,
		})
		c.isDiskBlocked = false
		c.copy.Remove()
		c.tail.Release(math.MaxUint64)
		c.pass(2 * uptime.TickInterval)
		c.wantNothingLeft()
	})
}
