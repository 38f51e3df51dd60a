package uptime

import (
	"testing"
	"time"
)

func TestClock_CountsAPauseAsOneStep(t *testing.T) {
	const ms = time.Millisecond
	var clock Clock
	for _, step := range []struct{ monotonic, uptime, gap time.Duration }{
		{50 * ms, 50 * ms, 0},
		{50 * ms, 50 * ms, 0},
		{150 * ms, 150 * ms, 0},         // One missed tick is not a gap.
		{251 * ms, 251 * ms, 101 * ms},  // A short gap counts in full.
		{3251 * ms, 451 * ms, 200 * ms}, // This is the case in the package comment.
		{3301 * ms, 501 * ms, 0},
	} {
		before := clock.Now()
		gap := clock.Advance(step.monotonic)
		if gap != step.gap || clock.Now() != step.uptime {
			t.Fatalf("got the uptime %v and the gap %v, want %+v", clock.Now(), gap, step)
		}
		if clock.Monotonic() != step.monotonic || clock.Since(before) != step.uptime-before {
			t.Fatalf("at %v: Monotonic is %v, and Since is %v", step.monotonic, clock.Monotonic(), clock.Since(before))
		}
	}
}
