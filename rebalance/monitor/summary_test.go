package monitor

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

func TestSummaryCache_NeverWaitsLongForTheLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var delay, requests atomic.Int64
		cache := newSummaryCache(func(ctx context.Context) (*load.Summary, error) {
			number := requests.Add(1)
			select {
			case <-time.After(time.Duration(delay.Load())):
				return &load.Summary{RequestsPerSecond: float64(number)}, nil
			case <-ctx.Done():
				return nil, errors.New("no response")
			}
		})
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { _ = cache.Run(t.Context()) })

		for _, step := range []struct {
			name         string
			after, delay time.Duration
			want         float64 // the number of the request whose response Get returns, or 0 for none
			wantWait     time.Duration
		}{
			{"the first call", 0, time.Millisecond, 1, time.Millisecond},
			{"a call soon after", summaryReuse / 2, time.Millisecond, 1, 0},
			{"a distant leader", summaryReuse, 2 * summaryWait, 1, summaryWait},
			{"its late response", 2 * summaryWait, 0, 2, 0},
			{"a leader that hangs", summaryReuse, time.Hour, 2, summaryWait},
			{"the same request", summaryWait, time.Hour, 2, 0},
			{"a long outage", summaryMaxAge, time.Hour, 0, summaryWait},
			{"a new leader", summaryTimeout + summaryReuse, 0, 5, 0},
		} {
			time.Sleep(step.after)
			delay.Store(int64(step.delay))
			started, got := time.Now(), 0.0
			if summary := cache.Get(t.Context(), summaryWait); summary != nil {
				got = summary.RequestsPerSecond
			}
			if waited := time.Since(started); got != step.want || waited != step.wantWait {
				t.Errorf("%s: got response %v after %v, want %v after %v",
					step.name, got, waited, step.want, step.wantWait)
			}
		}
	})
}
