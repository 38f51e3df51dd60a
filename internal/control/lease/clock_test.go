package lease

import (
	"testing"
	"time"
)

// A clock with the wrong unit would make leases too long or too short.
func TestBootClock_AdvancesLikeTheMonotonicClock(t *testing.T) {
	t.Parallel()
	const interval = 100 * time.Millisecond
	clock := BootClock()
	outerStart := time.Now()
	start := clock.Now()
	<-time.After(interval)
	elapsed := clock.Now() - start
	outer := time.Since(outerStart)
	if elapsed < interval*3/4 || elapsed > outer*5/4 {
		t.Errorf("the clock advanced by %v, want between %v and %v", elapsed, interval, outer)
	}
}
