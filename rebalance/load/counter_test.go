package load

import (
	"sync"
	"testing"
)

func TestCounter_LosesNothingInParallel(t *testing.T) {
	const goroutines, additions = 8, 50_000
	var counter Counter
	var adders sync.WaitGroup
	for range goroutines {
		adders.Go(func() {
			for range additions {
				counter.Add(1)
			}
		})
	}
	var taken int64
	for range additions { // as in Meter.Take
		n := counter.Load()
		counter.Add(-n)
		taken += n
	}
	adders.Wait()
	if got := taken + counter.Load(); got != goroutines*additions {
		t.Errorf("got %d, want %d", got, goroutines*additions)
	}
}
