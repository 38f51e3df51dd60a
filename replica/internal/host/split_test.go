package host

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// Divide is of Divisible. A counter has no keys: both halves go on from its sum.
func (c *counter) Divide(into State) error { into.(*counter).sum = c.sum; return nil }

func (c *counter) Keep(func(string) bool) error { return nil }

// TestSplitInABlackout: partitions become two while the power of all nodes goes, at any moment of
// it. Each half has what the one had, on every replica, and what was answered is there.
func TestSplitInABlackout(t *testing.T) {
	durable(t, 3, func(l hosts) {
		l.bulk = 4000
		rounds, split := 10, 0
		if bubble.Watched || testing.Short() {
			rounds = 4
		}
		l.during(func() {
			for range rounds {
				time.Sleep(200 * time.Millisecond)
				before := l.sums()
				if len(before) > 24 {
					break
				}
				var splitting sync.WaitGroup
				kit := l.Running()[1].Kit
				splitting.Go(func() { _ = kit.Admin().SplitPartitions(l.T.Context(), 2*len(before)) }) // or it dies
				time.Sleep(time.Duration(l.order.IntN(40_000)) * time.Microsecond)
				l.cut(1, 2, 3)
				for i := 1; i <= 3; i++ {
					l.Start(i)
				}
				l.Healthy()
				splitting.Wait()
				now := l.sums()
				if len(now) > len(before) {
					split++
				}
				for i, sum := range now {
					if least := before[i%len(before)]; sum < least || i >= len(before) && sum > now[i-len(before)] {
						l.T.Errorf("partition %d of %d has %d, and the one that it comes from had %d, and has %d",
							i, len(now), sum, least, now[i%len(before)])
					}
				}
			}
		})
		if split == 0 {
			l.T.Error("no split came through: this shows little")
		}
		l.T.Logf("%d partitions after %d splits", len(l.sums()), split)
	})
}

// sums returns those of all partitions, which every replica has.
func (l hosts) sums() []uint64 {
	l.T.Helper()
	kit := l.Running()[1].Kit
	sums := make([]uint64, len(kit.Snapshot().Partitions))
	for i := range sums {
		for {
			c := call{}
			err := l.call(i, &c)
			if sums[i] = c.value; err == nil {
				break
			}
			if !errors.Is(err, ErrNotPrimary) {
				l.T.Fatalf("partition %d: %v", i, err)
			}
			time.Sleep(time.Millisecond)
		}
	}
	return sums
}
