package storage

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestWritePause(t *testing.T) {
	for _, test := range []struct {
		bytes     int64
		sublevels int
		want      time.Duration
	}{
		{1e6, 0, 0},
		{1e6, 8, 0},
		{1e6, 10, time.Millisecond},
		{1e6, 20, 36 * time.Millisecond},
		{1e6, 52, 484 * time.Millisecond},
		{100, 28, 10 * time.Microsecond},
		{0, 32, 0},
		{64e6, 32, maxWritePause},
	} {
		if got := writePause(test.bytes, test.sublevels); got != test.want {
			t.Errorf("writePause(%d, %d) = %v, want %v", test.bytes, test.sublevels, got, test.want)
		}
	}
}

// In this model, each 16 MiB add a sublevel, and a compaction removes four of them when it ends.
func TestWritePause_FindsTheRateOfAnyDisk(t *testing.T) {
	const sublevel, compaction = 16 * mib, 64 * mib
	for _, bytesPerSecond := range []time.Duration{2.5e6, 25e6, 250e6} {
		for _, batch := range []int64{16 << 10, 2 * mib} {
			var backlog int64
			for range 50 {
				for left := compaction * time.Second / bytesPerSecond; left > 0; backlog += batch {
					left -= writePause(batch, int(backlog/sublevel))
				}
				if backlog/sublevel > maxL0Sublevels || backlog < 2*compaction {
					t.Fatalf("%d B/s, batches of %d: with %d sublevels, writes stall or compactions run out of work",
						bytesPerSecond, batch, backlog/sublevel)
				}
				backlog -= compaction
			}
		}
	}
}

// The node finds compactions that hang by the Commit that blocks.
func TestCommit_SlowsDownAndThenStallsWithoutCompactions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := open(t, newDisk(256*mib).config())
		check(t, db.scheduler.pause(t.Context()))
		var previous time.Duration
		for sublevels := range maxL0Sublevels + 1 {
			check(t, set(db, key(1, 1), nil))
			pause := db.TakePause()
			if (pause > previous) != (sublevels > backlogSublevels) {
				t.Fatalf("the pause changes from %v to %v at %d sublevels", previous, pause, sublevels)
			}
			previous = pause
			check(t, db.Flush(t.Context()))
			time.Sleep(2 * idleInterval)
		}
		started := time.Now()
		time.AfterFunc(5*time.Second, db.scheduler.unpause)
		check(t, set(db, key(1, 1), nil))
		if waited := time.Since(started); waited < 5*time.Second || waited > 6*time.Second {
			t.Errorf("Commit took %v, want it to wait 5 s for the compaction", waited)
		}
	})
}
