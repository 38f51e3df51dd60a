package tablestate

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// oneByteKeys is a store without values that counts its seeks.
type oneByteKeys struct {
	kv.Reader
	kv.Iterator
	keys         []byte
	index, seeks int
	closeErr     error
}

func (s *oneByteKeys) NewIterator(kv.Span) (kv.Iterator, error) { return s, nil }
func (s *oneByteKeys) Key() []byte                              { return s.keys[s.index : s.index+1] }
func (s *oneByteKeys) Close() error                             { return s.closeErr }

func (s *oneByteKeys) SeekGE(key []byte) bool {
	s.seeks++
	s.index, _ = slices.BinarySearch(s.keys, key[0])
	return s.index < len(s.keys)
}

func TestDropAbsent_KeepsEveryStoredKey(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		names := rapid.SliceOfNDistinct(rapid.Byte(), 1, 100, rapid.ID).Draw(t, "keys")
		store := &oneByteKeys{keys: rapid.SliceOfDistinct(rapid.Byte(), rapid.ID).Draw(t, "stored")}
		slices.Sort(store.keys)
		if rapid.Bool().Draw(t, "is damaged") {
			store.closeErr = kv.ErrDamaged
		}
		keys := append(slices.Collect(slices.Chunk(names, 1)), nil)
		dropAbsent(store, keys)
		for i, name := range names {
			mustKeep := store.closeErr != nil || slices.Contains(store.keys, name)
			if (mustKeep && keys[i] == nil) || (!mustKeep && len(store.keys) == 0 && keys[i] != nil) {
				t.Fatalf("got %v for key %d", keys[i], name)
			}
		}
		if store.seeks > max(trialSeeks, len(names)/minKeysPerSeek+1) {
			t.Fatalf("got %d seeks for %d keys", store.seeks, len(names))
		}
	})
}
