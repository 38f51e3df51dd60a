package engine

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// oneRecord is an iterator with one key.
type oneRecord struct {
	kv.Iterator
	key    []byte
	stored record
}

func (r oneRecord) SeekGE(key []byte) bool { return !precedes(r.key, key) }
func (r oneRecord) Next() bool             { return false }
func (r oneRecord) Key() []byte            { return r.key }
func (r oneRecord) Value() []byte          { return r.stored.appendHeader(nil) }

func TestDiscard_RestoresTheStateAndTheExpiryIndex(t *testing.T) {
	patch := Patch{
		Span:   kv.Span{Start: dataKey(1, "table", "lost"), End: dataKey(2, "table", "")},
		layout: layout{initialPartitions: 1, partitions: 1, buckets: 4}, partition: &partition{},
	}
	stored := record{revision: 1, deadline: partitionClock.at(time.Hour)}
	intact := oneRecord{key: dataKey(1, "table", "intact"), stored: stored}
	written := make(mapWriter)
	err := patch.WriteDerivedKeys(written, intact)
	want := []string{string(patch.layout.stateKey(0)), string(expiryKey(intact.key, stored.deadline))}
	if got := slices.Sorted(maps.Keys(written)); err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %x, %v; want %x", got, err, want)
	}
}
