package inflight_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/inflight"
)

// TestWritesOfAKeyTakeTurns: in the order in which they came, and no other key
// waits for them.
func TestWritesOfAKeyTakeTurns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var s inflight.Writes
		var all sync.WaitGroup
		last := uint64(0)
		for i := range 10 {
			all.Go(func() {
				_, w, err := s.Begin(t.Context(), 1, "key")
				if err != nil {
					t.Error(err)
					return
				}
				if w.Sequence <= last {
					t.Errorf("%d comes after %d", w.Sequence, last)
				}
				last = w.Sequence // the race detector finds two at once
				time.Sleep(time.Second)
				s.End(w)
			})
			synctest.Wait()
			if i == 5 { // one that gives up leaves no gap in the queue
				ctx, cancel := context.WithCancel(t.Context())
				all.Go(func() {
					if _, _, err := s.Begin(ctx, 1, "key"); !errors.Is(err, context.Canceled) {
						t.Errorf("a turn that was given up: %v", err)
					}
				})
				synctest.Wait()
				cancel()
			}
		}
		began := time.Now()
		if _, other, err := s.Begin(t.Context(), 1, "other"); err != nil || time.Since(began) != 0 {
			t.Errorf("another key waits %v: %v", time.Since(began), err)
		} else {
			s.End(other)
		}
		all.Wait()
		if took := time.Since(began); took != 10*time.Second {
			t.Errorf("ten writes of a second take %v", took)
		}
	})
}

// TestWaitIsForWhatIsUnderWay: later writes and other partitions do not matter.
func TestWaitIsForWhatIsUnderWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var s inflight.Writes
		write := func(partition int, key string) *inflight.Write {
			_, w, err := s.Begin(t.Context(), partition, key)
			if err != nil {
				t.Fatal(err)
			}
			return w
		}
		first, elsewhere := write(1, "a"), write(2, "b")
		waited := make(chan error, 1)
		var waiting sync.WaitGroup
		waiting.Go(func() { waited <- s.Wait(t.Context(), 1) })
		synctest.Wait()
		later := write(1, "c")
		select {
		case <-waited:
			t.Fatal("waits for nothing")
		default:
		}
		if !s.End(first) {
			t.Error("given up")
		}
		if err := <-waited; err != nil {
			t.Error(err)
		}
		s.End(later)
		s.End(elsewhere)
		waiting.Wait()
	})
}

// TestDrainGivesUpInTheEnd cancels what does not return, and says so to both.
func TestDrainGivesUpInTheEnd(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var s inflight.Writes
		cause := errors.New("handed over")
		ctx, w, err := s.Begin(t.Context(), 1, "a")
		if err != nil {
			t.Fatal(err)
		}
		within, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.Wait(within, 1); err == nil || ctx.Err() != nil {
			t.Errorf("the wait ended with %v, and the write's context with %v", err, ctx.Err())
		}
		if n := s.GiveUp(1, cause); n != 1 || !errors.Is(context.Cause(ctx), cause) {
			t.Errorf("%d given up, and the write's context ended with %v", n, context.Cause(ctx))
		}
		if s.End(w) {
			t.Error("a write that was given up seems to have been waited for")
		}
		if n := s.GiveUp(1, cause); n != 0 {
			t.Errorf("%d writes under way after the last", n)
		}
	})
}

func TestCancelPicksPartitions(t *testing.T) {
	t.Parallel()
	var s inflight.Writes
	cause := errors.New("over")
	one, w1, err1 := s.Begin(t.Context(), 1, "a")
	two, w2, err2 := s.Begin(t.Context(), 2, "b")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	s.Cancel(cause, func(partition int) bool { return partition == 2 })
	if one.Err() != nil || !errors.Is(context.Cause(two), cause) {
		t.Errorf("the contexts ended with %v and %v", context.Cause(one), context.Cause(two))
	}
	if !s.End(w1) || !s.End(w2) {
		t.Error("cancelled is not given up: whoever ends the ownership otherwise waits for nobody")
	}
}
