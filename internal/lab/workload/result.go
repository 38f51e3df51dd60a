package workload

import (
	"slices"
	"sort"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// Sample is a completed operation.
type Sample struct {
	Start   time.Time
	Latency time.Duration
	Write   bool
	Label   string
	Err     error
}

// End returns the time at which the operation completed.
func (s Sample) End() time.Time { return s.Start.Add(s.Latency) }

// Result holds the operations that started in a period, ordered by completion.
type Result struct {
	From, To time.Time
	Samples  []Sample
}

// Where returns the operations that satisfy the condition.
func (r Result) Where(keep func(Sample) bool) Result {
	r.Samples = slices.DeleteFunc(slices.Clone(r.Samples), func(s Sample) bool { return !keep(s) })
	return r
}

// CompletedBetween returns the operations that completed in the given period, even if they started before it.
func (r Result) CompletedBetween(from, to time.Time) Result {
	search := func(t time.Time) int {
		return sort.Search(len(r.Samples), func(i int) bool { return !r.Samples[i].End().Before(t) })
	}
	return Result{From: from, To: to, Samples: r.Samples[search(from):search(to)]}
}

// Between returns the operations that started in the given period.
func (r Result) Between(from, to time.Time) Result {
	r.From, r.To = from, to
	return r.Where(func(s Sample) bool { return !s.Start.Before(from) && !s.Start.After(to) })
}

// Writes returns the write operations.
func (r Result) Writes() Result { return r.Where(func(s Sample) bool { return s.Write }) }

// Succeeded returns the successful operations.
func (r Result) Succeeded() Result { return r.Where(func(s Sample) bool { return s.Err == nil }) }

// Failed returns the failed operations.
func (r Result) Failed() Result { return r.Where(func(s Sample) bool { return s.Err != nil }) }

// Count returns the number of operations.
func (r Result) Count() int { return len(r.Samples) }

// Err returns the error of the first failed operation, or nil.
func (r Result) Err() error {
	for _, s := range r.Samples {
		if s.Err != nil {
			return s.Err
		}
	}
	return nil
}

// PerSecond returns the rate of successful operations.
func (r Result) PerSecond() float64 {
	if !r.To.After(r.From) {
		return 0
	}
	return float64(r.Succeeded().Count()) / r.To.Sub(r.From).Seconds()
}

// Percentile returns the nearest-rank latency of the successful operations, or 0 if there are
// none. Percentile(100) is the maximum.
func (r Result) Percentile(percent float64) time.Duration {
	var latencies report.Series
	for _, s := range r.Succeeded().Samples {
		latencies.Samples = append(latencies.Samples, float64(s.Latency))
	}
	if len(latencies.Samples) == 0 {
		return 0
	}
	return time.Duration(latencies.Percentile(percent))
}

// Summary holds the main figures of a Result.
type Summary struct {
	// PerSecond and the latencies cover the successful operations.
	// PerSecond omits those that completed after the period.
	PerSecond     float64
	P50, P99, Max time.Duration
	// Failed counts the failed operations, and Error describes the first one.
	Failed int
	Error  string
}

// Summary returns the main figures.
func (r Result) Summary() Summary {
	s := Summary{P50: r.Percentile(50), P99: r.Percentile(99), Max: r.Percentile(100)}
	s.PerSecond = r.CompletedBetween(r.From, r.To).PerSecond()
	if err := r.Err(); err != nil {
		s.Failed = r.Failed().Count()
		s.Error = err.Error()
	}
	return s
}

// LongestGap returns the longest time in which no operation succeeded. The gaps between From and the
// first success, and between the last success and To, also count.
func (r Result) LongestGap() time.Duration {
	var longest time.Duration
	previous := r.From
	for _, s := range r.Succeeded().Samples {
		longest = max(longest, s.End().Sub(previous))
		previous = s.End()
	}
	return max(longest, r.To.Sub(previous))
}

// Bursts returns the failed operations in groups. A group ends when no operation has failed for the quiet time. Its
// period lasts from the earliest start of its operations to their latest end.
func (r Result) Bursts(quiet time.Duration) (bursts []Result) {
	failed := r.Failed().Samples
	slices.SortStableFunc(failed, func(a, b Sample) int { return a.Start.Compare(b.Start) })
	for _, s := range failed {
		if len(bursts) == 0 || s.Start.Sub(bursts[len(bursts)-1].To) >= quiet {
			bursts = append(bursts, Result{From: s.Start})
		}
		last := &bursts[len(bursts)-1]
		last.Samples = append(last.Samples, s)
		if s.End().After(last.To) {
			last.To = s.End()
		}
	}
	for _, burst := range bursts {
		slices.SortFunc(burst.Samples, func(a, b Sample) int { return a.End().Compare(b.End()) })
	}
	return bursts
}
