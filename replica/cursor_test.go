package replica

import (
	"encoding/json"
	"testing"
)

func TestCursor_SurvivesJSON(t *testing.T) {
	want := Cursor{base: &cursorBase{clusterID: "c", table: "t", offsets: make([]logOffset, 3)}}
	encoded, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	var got Cursor
	err = json.Unmarshal(encoded, &got)
	if err != nil || got.String() != want.String() {
		t.Errorf("got %q and error %v, want %q", got, err, want)
	}
}
