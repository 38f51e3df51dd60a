package stats

import (
	"math/bits"
	"time"

	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// The upper bounds of a histogram's buckets double from firstBucketBound to about 17 s. One more bucket has
// no upper bound.
const (
	firstBucketBound = 32 * time.Microsecond
	boundedBuckets   = 20
)

// histogram counts durations. The zero value is empty. Its methods may be called concurrently.
//
// It costs two atomic additions per duration. A prometheus.Histogram costs more, and cannot be subtracted to
// get the percentiles of a recent period.
type histogram struct {
	buckets [boundedBuckets + 1]load.Counter
	sum     load.Counter // in microseconds, because nanoseconds would overflow on a node with many watches
}

func (h *histogram) observe(d time.Duration) {
	multiple := uint64(max(d-1, 0) / firstBucketBound) //#nosec G115 -- not negative
	h.buckets[min(bits.Len64(multiple), boundedBuckets)].Add(1)
	h.sum.Add(d.Microseconds())
}

func (h *histogram) sumSeconds() float64 { return float64(h.sum.Load()) / 1e6 }

func (h *histogram) counts() (counts bucketCounts) {
	for i := range counts {
		counts[i] = h.buckets[i].Load()
	}
	return counts
}

// bucketCounts is the number of durations in each bucket of a histogram.
type bucketCounts [boundedBuckets + 1]int64

// bucketBound returns the inclusive upper bound of a bucket, in seconds.
func bucketBound(bucket int) float64 {
	return float64((firstBucketBound << bucket).Microseconds()) / 1e6
}

func (c bucketCounts) total() (total int64) {
	for _, count := range c {
		total += count
	}
	return total
}

func (c bucketCounts) plus(other bucketCounts) bucketCounts {
	for i := range c {
		c[i] += other[i]
	}
	return c
}

func (c bucketCounts) minus(other bucketCounts) bucketCounts {
	for i := range c {
		c[i] -= other[i]
	}
	return c
}

// quantile returns the q-quantile in seconds, or 0 without durations. Like histogram_quantile in Prometheus,
// it interpolates linearly within a bucket, and returns at most the highest bound.
func (c bucketCounts) quantile(q float64) float64 {
	rank := q * float64(c.total())
	if rank == 0 {
		return 0
	}
	lower := 0.0
	for bucket, count := range c[:boundedBuckets] {
		upper := bucketBound(bucket)
		if rank <= float64(count) {
			return lower + (upper-lower)*rank/float64(count)
		}
		rank -= float64(count)
		lower = upper
	}
	return lower
}
