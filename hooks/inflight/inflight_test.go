package inflight_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// Writes to one key run one at a time and do not block writes to other keys.
func TestBegin_SerializesWritesPerKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var writes inflight.Writes
		var wg sync.WaitGroup
		started := 0
		for i := range 10 {
			wg.Go(func() {
				_, w, err := writes.Begin(t.Context(), 1, "key")
				if err != nil {
					t.Error(err)
					return
				}
				if started != i {
					t.Errorf("write %d has started after %d others, want the order of arrival", i, started)
				}
				started++ // the race detector reports concurrent writes here
				time.Sleep(time.Second)
				writes.End(w)
			})
			synctest.Wait()
			if i == 5 { // a canceled waiter must not stall the queue
				ctx, cancel := context.WithCancel(t.Context())
				wg.Go(func() {
					if _, _, err := writes.Begin(ctx, 1, "key"); !errors.Is(err, context.Canceled) {
						t.Errorf("canceled Begin: got %v, want context.Canceled", err)
					}
				})
				synctest.Wait()
				cancel()
			}
		}
		began := time.Now()
		if _, other, err := writes.Begin(t.Context(), 1, "other"); err != nil || time.Since(began) != 0 {
			t.Errorf("Begin for another key: got %v after %v, want immediate success", err, time.Since(began))
		} else {
			writes.End(other)
		}
		wg.Wait()
		if took := time.Since(began); took != 10*time.Second {
			t.Errorf("ten writes of one second took %v, want 10s", took)
		}
	})
}

func TestWait_IgnoresLaterWritesAndOtherPartitions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var writes inflight.Writes
		write := func(partition int, key string) *inflight.Write {
			_, w, err := writes.Begin(t.Context(), partition, key)
			if err != nil {
				t.Fatal(err)
			}
			return w
		}
		first, otherPartition := write(1, "a"), write(2, "b")
		waitResult := make(chan error, 1)
		var waiting sync.WaitGroup
		waiting.Go(func() { waitResult <- writes.Wait(t.Context(), 1) })
		synctest.Wait()
		later := write(1, "c")
		select {
		case <-waitResult:
			t.Fatal("Wait returned while a write was in flight")
		default:
		}
		if !writes.End(first) {
			t.Error("End = false, want true")
		}
		if err := <-waitResult; err != nil {
			t.Error(err)
		}
		writes.End(later)
		writes.End(otherPartition)
		waiting.Wait()
	})
}

func TestWrites_AbandonAfterWaitTimesOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var writes inflight.Writes
		cause := errors.New("handed over")
		ctx, w, err := writes.Begin(t.Context(), 1, "a")
		if err != nil {
			t.Fatal(err)
		}
		waitCtx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := writes.Wait(waitCtx, 1); err == nil || ctx.Err() != nil {
			t.Errorf("Wait = %v, write context error = %v; want a timeout and nil", err, ctx.Err())
		}
		if n := writes.Abandon(1, cause); n != 1 || !errors.Is(context.Cause(ctx), cause) {
			t.Errorf("abandoned %d writes with cause %v, want 1 with %v", n, context.Cause(ctx), cause)
		}
		if writes.End(w) {
			t.Error("End = true for an abandoned write, want false")
		}
		if n := writes.Abandon(1, cause); n != 0 {
			t.Errorf("abandoned %d writes after End, want 0", n)
		}
	})
}

func TestCancel_AffectsOnlySelectedPartitions(t *testing.T) {
	t.Parallel()
	var writes inflight.Writes
	cause := errors.New("ownership lost")
	ctx1, w1, err1 := writes.Begin(t.Context(), 1, "a")
	ctx2, w2, err2 := writes.Begin(t.Context(), 2, "b")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	writes.Cancel(cause, func(partition int) bool { return partition == 2 })
	if ctx1.Err() != nil || !errors.Is(context.Cause(ctx2), cause) {
		t.Errorf("causes = %v and %v, want nil and %v", context.Cause(ctx1), context.Cause(ctx2), cause)
	}
	if !writes.End(w1) || !writes.End(w2) {
		t.Error("End = false, want true: a canceled write is not abandoned")
	}
}
