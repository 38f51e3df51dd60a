package watch

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

func TestCursor_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	want := Cursor{base: &cursorBase{clusterID: "c-1", table: "notes", prefix: "a/", offsets: []Offset{
		{Position: replog.Position{Epoch: 2, Index: 300}, revision: 9, name: "a/b"},
	}}}
	var got Cursor
	err := got.UnmarshalText(golden.Format(t, "testdata/v1-cursor.golden", []byte(want.String())))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got.base, err, want.base)
	}
}

func TestCursor_RejectsDamagedText(t *testing.T) {
	text := Cursor{base: &cursorBase{clusterID: "c", table: "t", offsets: make([]Offset, 3)}}.String()
	damaged := []string{"!", text + "A", Cursor{base: &cursorBase{}}.String()}
	for i := 1; i < len(text); i++ {
		damaged = append(damaged, text[:i], text[:i-1]+"_"+text[i:])
	}
	for _, other := range damaged {
		if err := new(Cursor).UnmarshalText([]byte(other)); other != text && !errors.Is(err, tableerr.ErrInvalid) {
			t.Errorf("%q: %v, want ErrInvalid", other, err)
		}
	}
}

func TestCursorEncoder_WritesEachCursorLikeCursorString(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		partitions := rapid.IntRange(1, 9).Draw(t, "partitions")
		cursors := []Cursor{NewCursor("c", protocol.Range{Table: "t"}, make([]Offset, partitions))}
		var encoder CursorEncoder
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			offset := Offset{
				Position: replog.Position{Epoch: 1, Index: rapid.Uint64().Draw(t, "index")},
				revision: rapid.Uint64().Draw(t, "revision"), name: rapid.StringN(0, 80, -1).Draw(t, "name"),
			}
			parent := cursors[len(cursors)-1-rapid.IntRange(0, len(cursors)-1).Draw(t, "age")]
			cursor := parent.with(rapid.IntRange(0, partitions-1).Draw(t, "partition"), offset).compacted()
			cursors = append(cursors, cursor)
			if rapid.Bool().Draw(t, "skip") {
				continue
			}
			text := encoder.AppendText(nil, cursor)
			var got Cursor
			err := got.UnmarshalText(text)
			if err != nil || string(text) != cursor.String() || !slices.Equal(got.offsets(), cursor.offsets()) {
				t.Fatalf("got %s, %v; want %s", text, err, cursor)
			}
		}
	})
}
