package storage

import (
	"context"
	"runtime"
	"sync"
	"testing"
)

// Each flush makes a new version of the LSM tree, whose sums pebble computes on first use. With pebble's
// EstimateDiskUsage in SpanBytes, this test fails under the race detector.
func TestSpanBytes_GrowsDuringConcurrentFlushes(t *testing.T) {
	const flushes, valueBytes = 100, 10_000
	db := open(t, Config{Dir: t.TempDir()})
	ctx, cancel := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	for range 2 {
		readers.Go(func() {
			for ctx.Err() == nil {
				if _, err := db.SpanBytes(buckets(0, 3)); err != nil {
					t.Error(err)
					return
				}
				runtime.Gosched()
			}
		})
	}
	for i := range flushes {
		check(t, set(db, key(1, i), noise(valueBytes)))
		check(t, db.Flush(ctx))
		size, err := db.SpanBytes(buckets(1, 2))
		check(t, err)
		if written := int64(i+1) * valueBytes; size < written || size > 2*written {
			t.Fatalf("the span has %d bytes after writes of %d", size, written)
		}
	}
	if size, err := db.SpanBytes(buckets(2, 3)); size != 0 || err != nil {
		t.Errorf("an empty span has %d bytes, %v", size, err)
	}
}
