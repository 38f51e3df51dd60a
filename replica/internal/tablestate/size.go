package tablestate

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// A sample is sufficient when it has minSampleKeys keys in minSampleBuckets buckets, and the standard error of the
// mean number of keys per bucket is at most maxSampleError times that mean.
const (
	minSampleKeys    = 10_000
	minSampleBuckets = 4
	maxSampleError   = 0.05
)

// outlierFactor is how many times as much space as any bucket of the sample a bucket must take to be counted instead
// of estimated. It leaves room for overwritten values, and for files that are measured in whole blocks.
const outlierFactor = 2

// MeasurableStore is a store that can tell the size of a span without reading it.
type MeasurableStore interface {
	kv.Reader
	// SpanBytes estimates the space that a span takes in files. It omits the latest writes.
	SpanBytes(span kv.Span) (int64, error)
}

// Size is the number of a table's records, and the total length of their names and values.
type Size struct {
	Keys, Bytes int64
}

// Plus returns the sum of two sizes.
func (s Size) Plus(other Size) Size {
	return Size{Keys: s.Keys + other.Keys, Bytes: s.Bytes + other.Bytes}
}

// OmitEmptyTables returns the tables that have records in a partition's span, or all if storage cannot tell. It saves
// EstimateSize from searching every bucket for each of the others.
func OmitEmptyTables(store kv.Reader, span kv.Span, tables []*topology.Table) (found []*topology.Table) {
	compare := func(table *topology.Table, name string) int { return strings.Compare(table.StorageName(), name) }
	sought := slices.SortedFunc(slices.Values(tables), func(a, b *topology.Table) int {
		return compare(a, b.StorageName())
	})
	err := kv.WithIterator(store, span, func(iterator kv.Iterator) error {
		for next := span.Start; len(sought) > 0 && iterator.SeekGE(next); {
			key := iterator.Key()
			i, isSought := slices.BinarySearchFunc(sought, string(format.TableOf(key)), compare)
			if isSought {
				found = append(found, sought[i])
				sought = slices.Delete(sought, i, i+1)
			}
			if i < len(sought) && key[format.OrdinalBytes] <= format.KindData {
				next = format.DataKey(format.OrdinalOf(key), sought[i].StorageName(), "")
			} else {
				next = format.AppendKeyPrefix(nil, format.OrdinalOf(key), format.KindEnd)
			}
		}
		return nil
	})
	if err != nil {
		return tables
	}
	return found
}

// EstimateSize estimates the size of a table in a partition's span. It is exact below 10,000 keys.
// It includes expired records that the primary has not removed yet.
//
// The hash spreads keys evenly over the buckets, so the first buckets are a random sample. But all keys with one hash
// tag are in one bucket, and a single tenant may have most of the table. So EstimateSize also counts each later bucket
// that takes far more space than those of the sample. It can miss the keys of such a tag until they are in files.
func EstimateSize(store MeasurableStore, span kv.Span, table string) (_ Size, err error) {
	iterator, err := store.NewIterator(span)
	if err != nil {
		return Size{}, err
	}
	defer func() { err = errors.Join(err, iterator.Close()) }()

	first, last := format.OrdinalOf(span.Start), format.OrdinalOf(span.End)
	var sample bucketSample
	next := first
	for ; next <= last && !sample.isSufficient(); next++ {
		size, err := bucketSize(iterator, format.DataKey(next, table, ""))
		if err != nil {
			return Size{}, err
		}
		sample.add(size)
	}
	outliers := findOutliers(store, table, first, next, last)
	usual := int64(last - first + 1 - len(outliers))
	estimate := Size{Keys: sample.Keys * usual / sample.buckets, Bytes: sample.Bytes * usual / sample.buckets}
	for _, ordinal := range outliers {
		size, err := bucketSize(iterator, format.DataKey(ordinal, table, ""))
		if err != nil {
			return Size{}, err
		}
		estimate = estimate.Plus(size)
	}
	return estimate, nil
}

// findOutliers returns the buckets from next to last in which a table takes far more space than in any of the sample,
// which has the buckets from first until before next.
func findOutliers(store MeasurableStore, table string, first, next, last int) (ordinals []int) {
	if next > last {
		return nil
	}
	var largestSampled int64
	for ordinal := first; ordinal <= last; ordinal++ {
		space, err := store.SpanBytes(format.TableSpan(ordinal, table))
		switch {
		case err != nil: // A damaged file outside of the sample must not prevent the estimate.
		case ordinal < next:
			largestSampled = max(largestSampled, space)
		case space > outlierFactor*largestSampled:
			ordinals = append(ordinals, ordinal)
		}
	}
	return ordinals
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
