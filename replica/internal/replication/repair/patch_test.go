package repair

import (
	"bytes"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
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
		layout: format.Layout{InitialPartitions: 1, Partitions: 1, Buckets: 4}, partition: &Partition{},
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

func TestMessages_MatchTheGoldenFile(t *testing.T) {
	piece := Piece{
		span:     kv.Span{Start: []byte("a"), End: []byte("b")},
		earliest: replog.Position{Epoch: 1, Index: 2}, latest: replog.Position{Epoch: 3, Index: 4},
		items: []byte("\x01a\x01v"),
	}
	golden.Binary(t, "testdata/v1-repair.golden", format.SpanSet{piece.span}.AppendTo(nil), piece.AppendTo(nil))
}
