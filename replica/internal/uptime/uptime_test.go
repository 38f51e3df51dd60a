package uptime

import (
	"testing"
	"time"
)

func TestClock_CountsAPauseAsOneStep(t *testing.T) {
	const ms = time.Millisecond
	var clock Clock
	for _, step := range []struct{ monotonic, uptime, running time.Duration }{
		{50 * ms, 50 * ms, 50 * ms},
		{50 * ms, 50 * ms, 0},
		{150 * ms, 150 * ms, 100 * ms}, // One missed tick is not a gap.
		{251 * ms, 251 * ms, 0},        // A short gap counts in full as uptime.
		{3251 * ms, 451 * ms, 0},       // This is the case in the package comment.
		{3301 * ms, 501 * ms, 50 * ms},
	} {
		before := clock.Now()
		running := clock.Advance(step.monotonic)
		if running != step.running || clock.Now() != step.uptime {
			t.Fatalf("got the uptime %v and the running time %v, want %+v", clock.Now(), running, step)
		}
		if clock.Monotonic() != step.monotonic || clock.Since(before) != step.uptime-before {
			t.Fatalf("at %v: Monotonic is %v, and Since is %v", step.monotonic, clock.Monotonic(), clock.Since(before))
		}
	}
}
