package replica

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

func TestCursor_SurvivesJSON(t *testing.T) {
	want := rawCursor{base: &cursorBase{clusterID: "c", table: "t", offsets: make([]logOffset, 3)}}
	encoded, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	var got rawCursor
	err = json.Unmarshal(encoded, &got)
	if err != nil || got.String() != want.String() {
		t.Errorf("got %q and error %v, want %q", got, err, want)
	}
}

func TestCursor_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	want := rawCursor{base: &cursorBase{clusterID: "c-1", table: "notes", prefix: "a/", offsets: []logOffset{
		{position: replog.Position{Epoch: 2, Index: 300}, revision: 9, name: "a/b"},
	}}}
	var got rawCursor
	err := got.UnmarshalText(golden.Format(t, "testdata/v1-cursor.golden", []byte(want.String())))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got.base, err, want.base)
	}
}

func TestCursor_RejectsDamagedText(t *testing.T) {
	text := rawCursor{base: &cursorBase{clusterID: "c", table: "t", offsets: make([]logOffset, 3)}}.String()
	damaged := []string{"!", text + "A", rawCursor{base: &cursorBase{}}.String()}
	for i := 1; i < len(text); i++ {
		damaged = append(damaged, text[:i], text[:i-1]+"_"+text[i:])
	}
	for _, other := range damaged {
		if err := new(rawCursor).UnmarshalText([]byte(other)); other != text && !errors.Is(err, ErrInvalid) {
			t.Errorf("%q: %v, want ErrInvalid", other, err)
		}
	}
}
