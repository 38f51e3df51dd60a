package format

import (
	"bytes"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/ring"
)

// drawLayout returns a layout that a cluster can reach.
func drawLayout(t *rapid.T, maxBuckets int) Layout {
	double := func(n, limit int) int {
		choices := []int{n}
		for ; 2*n <= limit; n *= 2 {
			choices = append(choices, 2*n)
		}
		return rapid.SampledFrom(choices).Draw(t, "doubled")
	}
	initial := rapid.IntRange(1, maxBuckets).Draw(t, "initial")
	buckets := double(initial, maxBuckets)
	return Layout{InitialPartitions: initial, Partitions: double(initial, buckets), Buckets: buckets}
}

// checkSpans checks that the spans are disjoint, and that each has exactly the buckets of its partition.
func checkSpans(t rapid.TB, l Layout) {
	taken := make([]bool, l.Buckets)
	for partition := range l.Partitions {
		span := l.Span(partition)
		first, last := l.Ordinals(partition)
		if last-first+1 != l.Buckets/l.Partitions || OrdinalOf(span.Start) != first || OrdinalOf(span.End) != last {
			t.Fatalf("%+v: partition %d has the ordinals %d to %d and the span %x", l, partition, first, last, span)
		}
		if !span.Contains(l.StateKey(partition)) || span.Contains(LayoutKey) {
			t.Fatalf("%+v: the span %x lacks the state or has the layout", l, span)
		}
		for bucket := partition; bucket < l.Buckets; bucket += l.Partitions {
			ordinal := l.ordinal(bucket)
			if ordinal < first || ordinal > last || taken[ordinal] {
				t.Fatalf("%+v: bucket %d has ordinal %d, want a free one in %d-%d", l, bucket, ordinal, first, last)
			}
			taken[ordinal] = true
		}
	}
}

func TestLayout_EveryPartitionIsOneSpan(t *testing.T) {
	const most = topology.MaxBuckets
	extremes := []Layout{{1, 1, 1}, {1, 1, most}, {3, 3, 3 << 14}, {most - 1, most - 1, most - 1}, {most, most, most}}
	for _, l := range extremes {
		for ; l.Partitions <= l.Buckets; l.Partitions *= 2 {
			checkSpans(t, l)
		}
	}
	rapid.Check(t, func(t *rapid.T) { checkSpans(t, drawLayout(t, most)) })
}

func TestLayout_AgreesWithTheLocator(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := drawLayout(t, topology.MaxBuckets)
		if got, err := DecodeLayout(l.Encode()); err != nil || got != l {
			t.Fatalf("decoded %+v, %v, want %+v", got, err, l)
		}
		hash := rapid.SampledFrom([]ring.Hash{ring.XXHash64, ring.FNV1a, ring.MD5}).Draw(t, "hash")
		locator, err := ring.NewLocator(hash, l.Partitions)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range rapid.SliceOfN(rapid.StringMatching(`[a-z{}]{0,12}`), 1, 20).Draw(t, "names") {
			hashed, _ := protocol.HashTag(name)
			partition, ordinal := l.Locate(hash, name)
			if want := locator.Locate(hashed); partition != want {
				t.Fatalf("%q is in partition %d, want %d", name, partition, want)
			}
			data := DataKey(ordinal, "t", name)
			index := ExpiryKey(data, WallClock.At(protocol.MaxTTL))
			keys := [][]byte{data, index, IdempotencyKey(ordinal, protocol.Key{Name: name}, "k")}
			if slices.ContainsFunc(keys, func(key []byte) bool { return !l.Span(partition).Contains(key) }) {
				t.Fatalf("one of the keys %x is outside the span of partition %d", keys, partition)
			}
			key, deadline, ok := ParseExpiryKey(index)
			if !ok || !bytes.Equal(key, data) || deadline != WallClock.At(protocol.MaxTTL) {
				t.Fatalf("parseExpiryKey(%x) = %x, %v, %v", index, key, deadline, ok)
			}
		}
	})
}
