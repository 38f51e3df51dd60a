package replica

import (
	"context"
	"sync"
	"testing"
	"time"
)

func TestLostKey_EndsWatchesAndDoesNotStopReconcile(t *testing.T) {
	var called sync.Map
	record := func(_ context.Context, key string, _ []byte) (time.Duration, error) {
		called.Store(key, true)
		return 0, nil
	}
	runRotWith(t, apiConfig{reconcileBlobs: record}, func(l rotLab) {
		for node := 1; node <= 3; node++ {
			l.Crash(node)
			l.flipBit(node, 50)
		}
		for node := 1; node <= 3; node++ {
			l.Start(node)
		}
		l.Await(time.Minute, "the listing finds the damage", func() bool {
			return len(l.Logged("Reconcile waits for a repair")) > 0
		})
		blobs := l.on(1).blobs
		must(l.T, blobs.Set(l.ctx, "{rot}new", nil))
		l.Await(5*time.Second, "the new key has its call", func() bool {
			_, found := called.Load("{rot}new")
			return found
		})

		scans := func() float64 { return l.metricSum("table_requests_total", `operation="scan"`) }
		before := scans()
		time.Sleep(30 * time.Second)
		if retries := scans() - before; retries == 0 || retries > 30 {
			l.T.Errorf("Reconcile has scanned %v times in 30 s, want 1 to 30", retries)
		}

		// Any event, and the timeout of a watch that continues, would fail these checks.
		for _, err := range blobs.Watch(l.timeout(time.Minute), rotKey(50)) {
			wantError(l.T, err, ErrDamaged)
		}
		for _, err := range blobs.WatchPrefix(l.timeout(time.Minute), "{rot}") {
			wantError(l.T, err, ErrDamaged)
		}
	})
}
