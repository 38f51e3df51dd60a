package workload

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func sleepFor(d time.Duration) Func {
	return func(context.Context, *Op) error {
		time.Sleep(d)
		return nil
	}
}

func TestRun_ClosedLoopExcludesWarmup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		config := Config{Workers: 4, Warmup: time.Second, Duration: 995 * time.Millisecond}
		result := Run(t.Context(), config, sleepFor(10*time.Millisecond))
		if result.Count() != 400 || result.Percentile(99) != 10*time.Millisecond {
			t.Errorf("%d operations, p99 %v; want 400 and 10ms", result.Count(), result.Percentile(99))
		}
	})
}

func TestRun_FixedRateCountsQueueing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		config := Config{Rate: 100, Duration: 995 * time.Millisecond}
		if got := Run(t.Context(), config, sleepFor(time.Millisecond)).Count(); got != 100 {
			t.Errorf("%d operations, want 100", got)
		}
		if got := Run(t.Context(), config, sleepFor(20*time.Millisecond)).Percentile(100); got < 500*time.Millisecond {
			t.Errorf("the maximum latency under overload is %v, want at least 500ms", got)
		}
	})
}

func TestResult_IgnoresFailedOperations(t *testing.T) {
	failure := errors.New("failure")
	r := Result{From: time.Unix(0, 0), To: time.Unix(10, 0), Samples: []Sample{
		{Start: time.Unix(0, 0), Latency: time.Second},
		{Start: time.Unix(1, 0), Latency: 2 * time.Second},
		{Start: time.Unix(2, 0), Latency: 5 * time.Second, Err: failure},
	}}
	if r.PerSecond() != 0.2 || r.Percentile(100) != 2*time.Second || r.LongestGap() != 7*time.Second {
		t.Errorf("rate %v, maximum %v, gap %v", r.PerSecond(), r.Percentile(100), r.LongestGap())
	}
	if !errors.Is(r.Err(), failure) || r.Between(r.From, time.Unix(1, 0)).Err() != nil {
		t.Error("the failure is attributed to the wrong period")
	}
}

func TestForEach_StopsAtFirstError(t *testing.T) {
	failure := errors.New("failure")
	calls := 0
	err := ForEach(t.Context(), 1, 10, func(context.Context, int) error {
		calls++
		return failure
	})
	if !errors.Is(err, failure) || calls != 1 {
		t.Errorf("got %v after %d calls", err, calls)
	}
}

func TestValue_ResistsCompression(t *testing.T) {
	for size, count := range map[int]int{100: 1000, 256 << 10: 4, 3 << 20: 1} {
		var compressed bytes.Buffer
		writer := gzip.NewWriter(&compressed)
		for number := range count {
			value := Value(number, size)
			if len(value) != size || value != Value(number, size) {
				t.Fatalf("Value(%d, %d) has %d bytes, or differs between calls", number, size, len(value))
			}
			_, _ = writer.Write([]byte(value)) // Close reports the error
		}
		if err := writer.Close(); err != nil {
			t.Fatal(err)
		}
		if compressed.Len() < size*count*2/3 {
			t.Errorf("%d values of %d bytes compress to %d bytes", count, size, compressed.Len())
		}
	}
}

func TestResult_CompletedBetween(t *testing.T) {
	start := time.Now()
	var result Result
	for seconds := range time.Duration(5) {
		result.Samples = append(result.Samples, Sample{Start: start, Latency: seconds * time.Second})
	}
	got := result.CompletedBetween(start.Add(time.Second), start.Add(3*time.Second))
	if got.Count() != 2 || got.Samples[0].Latency != time.Second || got.PerSecond() != 1 {
		t.Errorf("got %v, want the operations that took 1 s and 2 s", got.Samples)
	}
}

// The operations of an overloaded open loop all start in the period, but complete after it.
func TestSummary_CountsThroughputByCompletion(t *testing.T) {
	start := time.Now()
	result := Result{From: start, To: start.Add(time.Second)}
	for _, latency := range []time.Duration{500 * time.Millisecond, 2 * time.Second, 3 * time.Second} {
		result.Samples = append(result.Samples, Sample{Start: start, Latency: latency})
	}
	if got := result.Summary(); got.PerSecond != 1 || got.Max != 3*time.Second {
		t.Errorf("got %+v, want 1 operation per second and all latencies", got)
	}
}

func TestBursts_EndAfterAQuietTime(t *testing.T) {
	var zero time.Time
	failure := func(start, latency time.Duration) Sample {
		return Sample{Start: zero.Add(start), Latency: latency, Err: context.DeadlineExceeded}
	}
	// The third failure is a timeout, which spans the first two.
	result := Result{Samples: []Sample{failure(2, 1), failure(20, 1), failure(1, 30), {}, failure(41, 2)}}
	var got [][3]int
	for _, burst := range result.Bursts(10) {
		got = append(got, [3]int{int(burst.From.Sub(zero)), int(burst.To.Sub(zero)), burst.Count()})
	}
	if want := [][3]int{{1, 31, 3}, {41, 43, 1}}; !slices.Equal(got, want) {
		t.Errorf("got the starts, ends and counts %v, want %v", got, want)
	}
}
