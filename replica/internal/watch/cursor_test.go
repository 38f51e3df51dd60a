package watch

import (
	"errors"
	"reflect"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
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
