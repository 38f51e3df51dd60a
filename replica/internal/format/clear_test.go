package format

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// countingStore counts the work of a clear.
type countingStore struct {
	kv.Map
	seeks, rangeDeletes int
	// An iterator that overlaps a damaged span misses all keys, and fails.
	damaged []kv.Span
	failure error
	// fileBytes is the size of every span.
	fileBytes int64
}

func (s *countingStore) SpanBytes(kv.Span) (int64, error) { return s.fileBytes, nil }

func (s *countingStore) DeleteRange(span kv.Span) {
	s.rangeDeletes++
	s.Map.DeleteRange(span)
}

func (s *countingStore) NewIterator(span kv.Span) (kv.Iterator, error) {
	readable, failure := s.Map, s.failure
	if i := slices.IndexFunc(s.damaged, span.Overlaps); i >= 0 {
		readable, failure = nil, &kv.DamageError{Span: s.damaged[i]}
	}
	iterator, err := readable.NewIterator(span)
	return countingIterator{Iterator: iterator, store: s, failure: failure}, err
}

type countingIterator struct {
	kv.Iterator
	store   *countingStore
	failure error
}

func (it countingIterator) SeekGE(key []byte) bool {
	it.store.seeks++
	return it.Iterator.SeekGE(key)
}

func (it countingIterator) Next() bool   { panic("a clear must not visit each key") }
func (it countingIterator) Close() error { return it.failure }

func clearEntry(tables ...string) []byte {
	var b Builder
	b.Reset(Clocks{}, 1, nil)
	for _, table := range tables {
		b.Add(ChangeClear, DropKey(7, table))
	}
	return b.Finish()
}

// clearLikeRelease010 is what the release 0.1.0 does for each table of a clear.
func clearLikeRelease010(w kv.Writer, span kv.Span, table string) {
	first, last := OrdinalsOf(span)
	for ordinal := first; ordinal <= last; ordinal++ {
		for _, kind := range []byte{KindData, KindIdempotency, KindCommandLog} {
			name := append(AppendKeyPrefix(nil, ordinal, kind), table...)
			keys := span.Intersect(kv.Span{Start: append(bytes.Clone(name), 0), End: append(name, 1)})
			if !keys.IsEmpty() {
				w.DeleteRange(keys)
			}
		}
	}
}

func TestClear_DeletesTheSameKeysAsRelease010(t *testing.T) {
	names := rapid.SampledFrom([]string{"a", "a\x01", "ab", "b", "\x0270.1", "\x0270.10", protocol.SuspectTable("a")})
	rapid.Check(t, func(t *rapid.T) {
		first := rapid.SampledFrom([]int{0, 254, topology.MaxBuckets - 4}).Draw(t, "first")
		keys := rapid.Custom(func(t *rapid.T) []byte {
			ordinal := first + rapid.IntRange(0, 3).Draw(t, "ordinal")
			key := AppendKeyPrefix(nil, ordinal, rapid.ByteRange(KindState, KindCommandLog).Draw(t, "kind"))
			if key[OrdinalBytes] == KindState {
				return key
			}
			name := rapid.SampledFrom([]string{"", "\x00", "k", "\xff"}).Draw(t, "name")
			return AppendQualifiedName(key, names.Draw(t, "table"), name)
		})
		spans := rapid.Custom(func(t *rapid.T) kv.Span {
			return kv.KeySpan(keys.Draw(t, "bound")).Enclose(kv.KeySpan(keys.Draw(t, "bound")))
		})
		partition := kv.Span{Start: AppendKeyPrefix(nil, first, 0), End: AppendKeyPrefix(nil, first+3, KindEnd)}
		span := rapid.OneOf(rapid.Just(partition), spans).Draw(t, "span")
		store := &countingStore{Map: kv.Map{}, damaged: rapid.SliceOfN(spans, 0, 2).Draw(t, "damaged")}
		store.Set(LayoutKey, nil)
		for _, key := range rapid.SliceOfN(keys, 0, 60).Draw(t, "keys") {
			store.Set(key, nil)
		}
		tables := rapid.SliceOfN(names, 1, 7).Draw(t, "tables")

		want, unread := maps.Clone(store.Map), maps.Clone(store.Map)
		for _, table := range tables {
			clearLikeRelease010(want, span, table)
		}
		for _, w := range []*countingStore{store, {Map: unread, fileBytes: 1 << 30}} {
			if err := ApplyEntry(w, span, clearEntry(tables...)); err != nil {
				t.Fatal(err)
			}
		}
		if !maps.EqualFunc(store.Map, want, bytes.Equal) || !maps.EqualFunc(unread, want, bytes.Equal) {
			t.Fatalf("got %q, and %q without reading; want %q", store.Map, unread, want)
		}
	})
}

func TestClear_CostsInProportionToWhatIsStored(t *testing.T) {
	const buckets, tables, rows = 64, 1000, 5
	layout := Layout{InitialPartitions: 1, Partitions: 1, Buckets: buckets}
	var cleared []string
	for i := range tables {
		cleared = append(cleared, fmt.Sprint("table-", i), protocol.SuspectTable(fmt.Sprint("table-", i)))
	}
	for _, c := range []struct {
		name string
		// Each of the stored tables has rows in the first buckets.
		stored              []string
		buckets             int
		seeks, rangeDeletes int
	}{
		{name: "nothing", seeks: 2},
		{name: "one bucket", stored: []string{"table-7"}, buckets: 1, seeks: 3, rangeDeletes: 1},
		{name: "other tables", stored: []string{"u", "v", "w"}, buckets: buckets, seeks: 2 + buckets},
		{
			name: "neighbors", stored: []string{"table-1", "table-2", "table-3", "u"}, buckets: buckets,
			seeks: 2 + 4*buckets, rangeDeletes: buckets,
		},
		{
			name: "a table in between", stored: []string{"table-1", "table-1x", "table-2", "u"}, buckets: buckets,
			seeks: 2 + 4*buckets, rangeDeletes: 2 * buckets,
		},
	} {
		store := &countingStore{Map: kv.Map{}}
		store.Set(layout.StateKey(0), nil)
		for _, table := range c.stored {
			for i := range c.buckets * rows {
				store.Set(DataKey(i/rows, table, fmt.Sprint(i)), nil)
			}
		}
		err := ApplyEntry(store, layout.Span(0), clearEntry(cleared...))
		if err != nil || store.seeks > c.seeks || store.rangeDeletes > c.rangeDeletes {
			t.Errorf("%s: got %d seeks, %d range deletes and the error %v; want at most %d and %d",
				c.name, store.seeks, store.rangeDeletes, err, c.seeks, c.rangeDeletes)
		}
	}
}

func TestClear_ReadsAroundDamage(t *testing.T) {
	layout := Layout{InitialPartitions: 1, Partitions: 1, Buckets: 64}
	store := &countingStore{Map: kv.Map{}, damaged: []kv.Span{TableSpan(9, "t")}}
	if err := ApplyEntry(store, layout.Span(0), clearEntry("t")); err != nil || store.rangeDeletes != 1 {
		t.Errorf("got %d range deletes and the error %v, want 1", store.rangeDeletes, err)
	}
	store = &countingStore{failure: errors.New("the disk has failed")}
	if err := ApplyEntry(store, layout.Span(0), clearEntry("t")); !errors.Is(err, store.failure) {
		t.Errorf("got the error %v, want that of the store", err)
	}
}

func TestClear_ReadsNothingOfALargePartition(t *testing.T) {
	const spans = 16 * 3
	layout := Layout{InitialPartitions: 1, Partitions: 1, Buckets: 16}
	for fileBytes, reads := range map[int64]bool{spans*blockBytes - 1: true, spans * blockBytes: false} {
		store := &countingStore{Map: kv.Map{}, fileBytes: fileBytes}
		if err := ApplyEntry(store, layout.Span(0), clearEntry("t")); err != nil || (store.seeks > 0) != reads {
			t.Errorf("%d bytes: got %d seeks and the error %v", fileBytes, store.seeks, err)
		}
	}
}

func TestLimitClears(t *testing.T) {
	layout := Layout{InitialPartitions: 2, Partitions: 2, Buckets: 32}
	const cost = 16 * (blockBytes + 3*rangeDeleteBytes)
	small, large := replog.Entry{Data: clearEntry("a")}, replog.Entry{Data: clearEntry("a", "b")}
	var other replog.Entry
	for name, c := range map[string]struct {
		entries            []replog.Entry
		budget, count, sum int
	}{
		"no clears":               {[]replog.Entry{other, other}, 1, 2, 0},
		"all fit":                 {[]replog.Entry{small, other, small}, 2 * cost, 3, 2 * cost},
		"more tables do not fit":  {[]replog.Entry{small, other, large}, 2 * cost, 2, cost},
		"the first entry is kept": {[]replog.Entry{large, other, small}, 10, 2, 10},
		"a later one waits":       {[]replog.Entry{other, small}, 10, 1, 0},
	} {
		if prefix, sum := layout.LimitClears(c.entries, c.budget); len(prefix) != c.count || sum != c.sum {
			t.Errorf("%s: got %d entries that cost %d, want %d and %d", name, len(prefix), sum, c.count, c.sum)
		}
	}
}
