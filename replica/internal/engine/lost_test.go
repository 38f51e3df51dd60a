package engine

import (
	"bytes"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// oneRecord is an iterator with one key.
type oneRecord struct {
	kv.Iterator
	key    []byte
	stored format.Record
}

func (r oneRecord) SeekGE(key []byte) bool { return bytes.Compare(r.key, key) >= 0 }
func (r oneRecord) Next() bool             { return false }
func (r oneRecord) Key() []byte            { return r.key }
func (r oneRecord) Value() []byte          { return r.stored.AppendHeader(nil) }

func TestDiscard_RestoresTheStateAndTheExpiryIndex(t *testing.T) {
	patch := Patch{
		Span:   kv.Span{Start: format.DataKey(1, "table", "lost"), End: format.DataKey(2, "table", "")},
		layout: format.Layout{InitialPartitions: 1, Partitions: 1, Buckets: 4}, partition: &partition{},
	}
	stored := format.Record{Revision: 1, Deadline: format.PartitionClock.At(time.Hour)}
	intact := oneRecord{key: format.DataKey(1, "table", "intact"), stored: stored}
	written := make(kv.Map)
	err := patch.WriteDerivedKeys(written, intact)
	want := []string{string(patch.layout.StateKey(0)), string(format.ExpiryKey(intact.key, stored.Deadline))}
	if got := slices.Sorted(maps.Keys(written)); err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %x, %v; want %x", got, err, want)
	}
}
