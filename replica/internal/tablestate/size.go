package tablestate

import (
	"bytes"
	"errors"
	"math"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// EstimateSize stops reading when it has seen minSampleKeys keys in minSampleBuckets buckets, and the standard
// error of the mean number of keys per bucket is at most maxSampleError times that mean.
const (
	minSampleKeys    = 1000
	minSampleBuckets = 4
	maxSampleError   = 0.05
)

// Size is the number of a table's records, and the total length of their names and values.
type Size struct {
	Keys, Bytes int64
}

// Plus returns the sum of two sizes.
func (s Size) Plus(other Size) Size {
	return Size{Keys: s.Keys + other.Keys, Bytes: s.Bytes + other.Bytes}
}

// EstimateSize estimates the size of a table in a partition's span. It is exact below 1,000 keys.
// It includes expired records that the primary has not removed yet.
//
// The hash spreads keys evenly over the buckets, so the first buckets are a random sample. Large hash tags
// make the buckets differ, and EstimateSize then reads more of them. It can miss a single large tag among
// many evenly spread keys.
func EstimateSize(store kv.Reader, span kv.Span, table string) (Size, error) {
	iterator, err := store.NewIterator(span)
	if err != nil {
		return Size{}, err
	}
	first, last := format.OrdinalOf(span.Start), format.OrdinalOf(span.End)
	var sample bucketSample
	for ordinal := first; ordinal <= last && !sample.isSufficient(); ordinal++ {
		size, err := bucketSize(iterator, format.DataKey(ordinal, table, ""))
		if err != nil {
			return Size{}, errors.Join(err, iterator.Close())
		}
		sample.add(size)
	}
	buckets := int64(last - first + 1)
	estimate := Size{Keys: sample.Keys * buckets / sample.buckets, Bytes: sample.Bytes * buckets / sample.buckets}
	return estimate, iterator.Close()
}

// bucketSize returns the size of the records whose storage keys have the prefix.
func bucketSize(iterator kv.Iterator, prefix []byte) (size Size, _ error) {
	for ok := iterator.SeekGE(prefix); ok && bytes.HasPrefix(iterator.Key(), prefix); ok = iterator.Next() {
		r, err := format.DecodeRecord(iterator.Value())
		if err != nil {
			return Size{}, err
		}
		size.Keys++
		size.Bytes += int64(len(iterator.Key()) - len(prefix) + len(r.Value))
	}
	return size, nil
}

// bucketSample is the total size of some buckets.
type bucketSample struct {
	Size
	buckets int64
	// squares is the sum of the squares of the buckets' key counts.
	squares float64
}

func (s *bucketSample) add(bucket Size) {
	s.Size = s.Plus(bucket)
	s.buckets++
	s.squares += float64(bucket.Keys) * float64(bucket.Keys)
}

func (s *bucketSample) isSufficient() bool {
	if s.Keys < minSampleKeys || s.buckets < minSampleBuckets {
		return false
	}
	n := float64(s.buckets)
	mean := float64(s.Keys) / n
	variance := max(0, s.squares-n*mean*mean) / (n - 1)
	return math.Sqrt(variance/n) <= maxSampleError*mean
}

// CountKeys returns the number of records that a table has in a partition's span.
// It includes expired records that the primary has not removed yet.
// It calls interrupted before each bucket, and returns the first error from it.
func CountKeys(store kv.Reader, span kv.Span, table string, interrupted func() error) (int, error) {
	iterator, err := store.NewIterator(span)
	if err != nil {
		return 0, err
	}
	count := 0
	for ordinal := format.OrdinalOf(span.Start); ordinal <= format.OrdinalOf(span.End); ordinal++ {
		if err := interrupted(); err != nil {
			return 0, errors.Join(err, iterator.Close())
		}
		prefix := format.DataKey(ordinal, table, "")
		for ok := iterator.SeekGE(prefix); ok && bytes.HasPrefix(iterator.Key(), prefix); ok = iterator.Next() {
			count++
		}
	}
	return count, iterator.Close()
}
