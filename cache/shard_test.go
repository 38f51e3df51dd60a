package cache

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
)

var firstTerm, secondTerm = term{epoch: 1}, term{epoch: 2}

// manualShard is a shard whose loads finish when the test says so.
type manualShard struct {
	*shard
	t       *testing.T
	started []func(response)
}

type manualFlight struct{}

func (manualFlight) join(bool) bool { return true }
func (manualFlight) leave()         {}

func newManualShard(t *testing.T, o Options) *manualShard {
	s := &manualShard{t: t}
	s.shard = newShard(o, &counters{})
	t.Cleanup(s.close)
	return s
}

// get returns a variable that receives the value.
func (s *manualShard) get(key string, in term) *string {
	value := "waiting"
	s.load(miss{
		id: entryID{key: key}, term: in, respond: func(r response) { value = string(r[1:]) },
		start: func(done func(response)) flight {
			s.started = append(s.started, done)
			return manualFlight{}
		},
	})
	return &value
}

func (s *manualShard) finish(load int, value string) {
	s.t.Helper()
	if load >= len(s.started) {
		s.t.Fatalf("load %d has not started", load)
	}
	s.started[load](newResponse(statusOK, []byte(value)))
}

func (s *manualShard) expect(got *string, want string, wantLoads int) {
	s.t.Helper()
	if *got != want || len(s.started) != wantLoads {
		s.t.Errorf("got %q after %d loads, want %q after %d", *got, len(s.started), want, wantLoads)
	}
}

func TestShard_GetDoesNotJoinAnInvalidatedLoad(t *testing.T) {
	s := newManualShard(t, testOptions)
	before := s.get("key", firstTerm)
	s.invalidate("key")
	after := s.get("key", firstTerm)
	s.finish(1, "new")
	s.finish(0, "old")
	s.expect(before, "old", 2)
	s.expect(after, "new", 2)
	s.expect(s.get("key", firstTerm), "new", 2)
}

// In otter, InvalidateAll ignores running loads, so it cannot clear a lost partition.
func TestShard_LaterTermIgnoresEarlierLoads(t *testing.T) {
	s := newManualShard(t, testOptions)
	s.get("finishes", firstTerm)
	s.get("runs", firstTerm)
	s.release(func(term) bool { return true }, func(term, item) {})
	s.finish(0, "old")
	s.expect(s.get("finishes", secondTerm), "waiting", 3)
	s.expect(s.get("runs", secondTerm), "waiting", 4)
	s.finish(3, "new")
	s.release(func(t term) bool { return t == firstTerm }, func(term, item) {})
	s.expect(s.get("runs", secondTerm), "new", 4)
	if count := s.entries.EstimatedSize(); count != 1 {
		t.Errorf("%d entries remain, want 1", count)
	}
}

// In otter, a Get loads again after each Invalidate during its load.
func TestShard_InvalidateDoesNotRepeatALoad(t *testing.T) {
	s := newManualShard(t, testOptions)
	value := s.get("key", firstTerm)
	s.invalidate("key")
	s.finish(0, "old")
	s.expect(value, "old", 1)
	s.expect(s.get("key", firstTerm), "waiting", 2)
}

// In otter, an unrelated Invalidate drops entries of a bulk load.
func TestShard_InvalidateAffectsOneKey(t *testing.T) {
	s := newManualShard(t, testOptions)
	s.get("key", firstTerm)
	s.invalidate("other")
	s.finish(0, "value")
	s.expect(s.get("key", firstTerm), "value", 1)
}

// In otter, a lifetime of zero or less never expires. A load that outlasts the TTL must not cause such a lifetime.
func TestShard_TTLCountsFromTheEndOfTheLoad(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, ttl := range []time.Duration{time.Nanosecond, time.Minute} {
			s := newManualShard(t, Options{MaxBytes: 1 << 20, TTL: ttl})
			s.get("key", firstTerm)
			time.Sleep(2 * ttl)
			s.finish(0, "value")
			time.Sleep(ttl - 1)
			s.expect(s.get("key", firstTerm), "value", 1)
			time.Sleep(time.Nanosecond)
			s.expect(s.get("key", firstTerm), "waiting", 2)
		}
	})
}

// In otter, failed refreshes repeat without a backoff while callers get the old value. The shard never refreshes.
func TestShard_FailedReloadIsReportedAndNotRetried(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newManualShard(t, Options{MaxBytes: 1 << 20, TTL: time.Second})
		s.get("key", firstTerm)
		s.finish(0, "old")
		time.Sleep(time.Second)
		first, second := s.get("key", firstTerm), s.get("key", firstTerm)
		s.started[1](newResponse(statusLoadFailed, []byte("failure")))
		time.Sleep(time.Minute)
		s.expect(first, "failure", 2)
		s.expect(second, "failure", 2)
	})
}

func liveHeap() float64 {
	runtime.GC()
	runtime.GC() // The second collection empties sync.Pools.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

// The test measures the heap of the process, so it must not run in parallel.
func TestShard_HeapStaysNearMaxBytes(t *testing.T) {
	const maxBytes = 2 << 20
	for _, size := range []int{0, 8, 100, 1024, 32 << 10} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			value := strings.Repeat("v", size)
			before := liveHeap()
			s := newManualShard(t, Options{MaxBytes: maxBytes, TTL: time.Hour})
			for i := range 3 * maxBytes / (size + 160) {
				line := fmt.Sprintf("%-200d", i)
				s.get(line[:9], firstTerm)
				s.finish(0, value)
				s.started = nil
			}
			ratio := (liveHeap() - before) / maxBytes
			t.Logf("the heap is %.2f times MaxBytes", ratio)
			if ratio < 0.8 || ratio > 1.3 || s.counters.evictions.Load() == 0 {
				t.Errorf("want 0.8 to 1.3, and evictions; there were %d", s.counters.evictions.Load())
			}
		})
	}
}
