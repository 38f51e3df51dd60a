package replica

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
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

// fillReconcileQueue makes a reconciler with a blocked function stop reading the log.
func (l rotLab) fillReconcileQueue(node int) {
	blobs := l.on(node).blobs
	// The keys have no hash tag, because no tag may fill the queue. The primary of "{rot}" gets them all.
	var keys []string
	for i, rotten := 0, l.partition().Index; len(keys) < reconcileQueueLimit+reconcile.MaxCalls; i++ {
		key := fmt.Sprint("queued", i)
		partition, err := blobs.Partition(key)
		must(l.T, err)
		if partition == rotten {
			keys = append(keys, key)
		}
	}
	for batch := range slices.Chunk(keys, 1000) {
		values := make(map[string][]byte)
		for _, key := range batch {
			values[key] = nil
		}
		must(l.T, blobs.SetMany(l.ctx, values))
		synctest.Wait()
	}
}

func TestReconcile_HandlesChangesWhileARescanWaitsForARepair(t *testing.T) {
	const missedKey, newKey = "{rot}missed", "{rot}new"
	var missedCalls, newCalls atomic.Int64
	var gate atomic.Pointer[chan struct{}]
	count := func(ctx context.Context, key string, _ []byte) (time.Duration, error) {
		if released := gate.Load(); released != nil {
			wakeup.Wait(ctx, *released)
		}
		switch key {
		case missedKey:
			missedCalls.Add(1)
			return time.Hour, nil // The rescan must also queue a key that waits for a timer.
		case newKey:
			newCalls.Add(1)
		}
		return 0, nil
	}
	runRotWith(t, apiConfig{reconcileBlobs: count}, func(l rotLab) {
		l.setReplicationFactor(1)
		node := nodeNumber(l.partition().Primary)
		l.Stop(node)
		l.flipBit(node, 50)
		l.Start(node)
		l.Await(time.Minute, "the listing finds the damage", func() bool { return l.partition().HasDamage() })
		blobs := l.on(node).blobs
		must(l.T, blobs.Set(l.ctx, missedKey, nil))
		l.Await(5*time.Second, "the first value has its call", func() bool { return missedCalls.Load() == 1 })

		released := make(chan struct{})
		gate.Store(&released)
		l.fillReconcileQueue(node)
		must(l.T, blobs.Set(l.ctx, missedKey, nil))
		for range 80 { // A damaged replica retains more than RetainBytes.
			must(l.T, blobs.Set(l.ctx, "{rot}large", make([]byte, 256<<10)))
		}
		close(released)
		l.Await(time.Minute, "the queue is empty", func() bool { return blobs.service.Backlogs()["blobs"].Queued == 0 })
		must(l.T, blobs.Set(l.ctx, newKey, nil))
		l.Await(5*time.Second, "the new key has its call", func() bool { return newCalls.Load() == 1 })
		if missedCalls.Load() != 1 {
			l.T.Fatal("the missed value needed no rescan of the damaged range")
		}

		must(l.T, l.kit(1).Admin().PromoteReplica(l.ctx, l.partition().Primary, l.partition().ID))
		l.Await(2*time.Minute, "the missed value has its call", func() bool { return missedCalls.Load() == 2 })
	})
}
