package system

import (
	"testing"
	"time"
)

func TestServiceQueue_ServesUpToItsCapacity(t *testing.T) {
	const seconds, queueLength = 10, int(maxQueueTime / serviceTime)
	for _, rate := range []int{LimitedCapacity / 2, LimitedCapacity, 2 * LimitedCapacity} {
		var queue serviceQueue
		start, served := time.Now(), 0
		for i := range rate * seconds {
			now := start.Add(time.Duration(i) * time.Second / time.Duration(rate))
			done, ok := queue.admit(now)
			if !ok {
				continue
			}
			served++
			if latency := done.Sub(now); latency < serviceTime || latency > maxQueueTime+serviceTime {
				t.Fatalf("at %d requests a second, one takes %v", rate, latency)
			}
		}
		if want := min(rate, LimitedCapacity) * seconds; served < want || served > want+queueLength {
			t.Errorf("at %d requests a second, %d were served, want %d and at most one full queue", rate, served, want)
		}
	}
}
