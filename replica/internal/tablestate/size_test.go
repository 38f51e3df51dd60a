package tablestate

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/ring"
)

// sortedKeys is a kv.Reader and its only iterator. All keys have the same value.
type sortedKeys struct {
	kv.Reader
	keys           [][]byte
	value          []byte
	position, read int
	seeks          int
	// inMemory means that no key has reached a file.
	inMemory bool
}

func (s *sortedKeys) SpanBytes(span kv.Span) (int64, error) {
	if s.inMemory {
		return 0, nil
	}
	start, _ := slices.BinarySearchFunc(s.keys, span.Start, bytes.Compare)
	end, _ := slices.BinarySearchFunc(s.keys, span.End, bytes.Compare)
	return int64((end - start) * len(s.value)), nil
}

func (s *sortedKeys) NewIterator(kv.Span) (kv.Iterator, error) { return s, nil }
func (s *sortedKeys) Key() []byte                              { return s.keys[s.position] }
func (s *sortedKeys) Value() []byte                            { return s.value }
func (s *sortedKeys) Close() error                             { return nil }

func (s *sortedKeys) SeekGE(key []byte) bool {
	s.seeks++
	s.position, _ = slices.BinarySearchFunc(s.keys, key, bytes.Compare)
	return s.position < len(s.keys)
}

func (s *sortedKeys) Next() bool {
	s.position++
	s.read++
	return s.position < len(s.keys)
}

func TestEstimateSize(t *testing.T) {
	l := format.Layout{InitialPartitions: 1, Partitions: 1, Buckets: 64}
	hash, err := ring.ParseHash("")
	if err != nil {
		t.Fatal(err)
	}
	var tenant string
	for i := range 1000 {
		tag := "{tenant-" + strconv.Itoa(i) + "}"
		if _, ordinal := l.Locate(hash, tag); ordinal == l.Buckets-1 {
			tenant = tag
		}
	}
	for name, test := range map[string]struct {
		keys, tags, maxRead int
		// tenantKeys of the keys share a tag, which is in the last bucket.
		tenantKeys int
		inMemory   bool
		maxError   float64
	}{
		"empty":           {},
		"small":           {keys: 9999, maxRead: 9999},
		"large":           {keys: 150_000, maxRead: 15_000, maxError: 0.05},
		"many small tags": {keys: 50_000, tags: 5000, maxRead: 20_000, maxError: 0.15},
		"one large tag":   {keys: 50_000, tags: 1, maxRead: 50_000},
		"few large tags":  {keys: 50_000, tags: 10, maxRead: 50_000},

		"a tenant among keys":  {keys: 100_000, tenantKeys: 56_000, maxRead: 70_000, maxError: 0.05},
		"a tenant among tags":  {keys: 100_000, tenantKeys: 56_000, tags: 5000, maxRead: 80_000, maxError: 0.05},
		"a tenant in no files": {keys: 12_000, tenantKeys: 7000, inMemory: true, maxRead: 12_000},
	} {
		store := &sortedKeys{value: append(format.Record{Revision: 1}.AppendHeader(nil), "value"...)}
		store.inMemory = test.inMemory
		var want Size
		for i := range test.keys {
			key := strconv.Itoa(i)
			if i < test.tenantKeys {
				key = tenant + key
			} else if test.tags > 0 {
				key = "{" + strconv.Itoa(i%test.tags) + "}" + key
			}
			_, ordinal := l.Locate(hash, key)
			store.keys = append(store.keys, format.DataKey(ordinal, "a", key), format.DataKey(ordinal, "ab", key))
			want = want.Plus(Size{Keys: 1, Bytes: int64(len(key) + len("value"))})
		}
		slices.SortFunc(store.keys, bytes.Compare)
		got, err := EstimateSize(store, l.Span(0), "a")
		isNear := func(got, want int64) bool { return math.Abs(float64(got-want)) <= test.maxError*float64(want) }
		if err != nil || !isNear(got.Keys, want.Keys) || !isNear(got.Bytes, want.Bytes) || store.read > test.maxRead {
			t.Errorf("%s: got %+v, %v after %d keys; want %+v after at most %d",
				name, got, err, store.read, want, test.maxRead)
		}
	}
}

func TestOmitEmptyTables_SeeksOnlyToWhatIsStored(t *testing.T) {
	layout := format.Layout{InitialPartitions: 1, Partitions: 1, Buckets: 256}
	tables := []*topology.Table{{Name: "restored", Storage: "\x0270.1"}}
	for i := range 1000 {
		tables = append(tables, &topology.Table{Name: "t" + strconv.Itoa(i)})
	}
	store := &sortedKeys{keys: [][]byte{
		layout.StateKey(0), format.DataKey(0, "t1", "a"), format.DataKey(0, "t1", "b"), format.DataKey(0, "t10", "a"),
		format.ExpiryKey(format.DataKey(0, "t2", "a"), 1),
		format.DataKey(9, "restored", "a"), format.DataKey(9, "t1", "c"), format.DataKey(9, "unknown", "a"),
		format.DataKey(255, "\x0270.1", "a"), format.DataKey(255, "t999", "a"),
	}}
	var got []string
	for _, table := range OmitEmptyTables(store, layout.Span(0), tables) {
		got = append(got, table.Name)
	}
	if want := []string{"t1", "t10", "restored", "t999"}; !slices.Equal(got, want) || store.seeks > len(store.keys)+1 {
		t.Errorf("got %q after %d seeks, want %q", got, store.seeks, want)
	}
}
