package tablebackup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func mustMarshal(t rapid.TB, chunk *Chunk) []byte {
	t.Helper()
	data, err := json.Marshal(chunk)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestParse_AgreesWithAPlainDecoder(t *testing.T) {
	var reused Parser
	rapid.Check(t, func(t *rapid.T) {
		name := rapid.SampledFrom([]string{"value", "entries", `"entries`, `"entries":"AA==`}).Draw(t, "name")
		format := topology.TableFormat{Kinds: map[string]string{name: name}}
		chunk := &Chunk{Format: Version, Catalog: &Catalog{Tables: []topology.Table{{Name: name, Format: format}}}}
		for _, entries := range rapid.SliceOfN(rapid.SliceOfN(rapid.Byte(), 0, 8), 0, 4).Draw(t, "entries") {
			chunk.Parts = append(chunk.Parts, Part{Entries: entries})
		}
		data := mustMarshal(t, chunk)
		at := len(data) - rapid.IntRange(0, len(data)).Draw(t, "position")
		inserted := rapid.SampledFrom([]string{"", " ", "\n", "\r", `\`, `"`, `\/`, `\u0041AAA`, "A"}).Draw(t, "text")
		data = slices.Insert(data, at, []byte(inserted)...)

		want, wantErr := parseWhole(data)
		got, err := reused.Parse(data)
		clear(data)
		if fmt.Sprint(err) != fmt.Sprint(wantErr) || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, %v; want %+v, %v", got, err, want, wantErr)
		}
	})
}

func TestCutData_NeedsAnObjectAtTheEnd(t *testing.T) {
	for text, want := range map[string]string{
		`{"store":"s","data":{"a":{}}}` + "\n":  `{"store":"s"} {"a":{}}`,
		`{"store":"s","data":{"a":1,"data":2}}`: `{"store":"s"} {"a":1,"data":2}`,
		`{"store":"s","data":{},"next":"n"}`:    " ",
		`{"data":{},"store":"s"}`:               " ",
		`{"store":"s","data":"x"}`:              " ",
		`{"store":"s","data":{"a":1}`:           " ",
		"":                                      " ",
	} {
		envelope, data, ok := CutData([]byte(text))
		if got := fmt.Sprintf("%s %s", envelope, data); got != want || ok != (data != nil) {
			t.Errorf("%s: got %q and %t, want %q", text, got, ok, want)
		}
	}
}

// describeWrite returns what a node would write for a request.
func describeWrite(t rapid.TB, request *Chunk) string {
	t.Helper()
	var text strings.Builder
	for _, part := range request.Parts {
		if err := Unpack(part.Entries, func(e Entry) { fmt.Fprintln(&text, e) }); err != nil {
			t.Fatal(err)
		}
		text.Write(part.Archive)
	}
	return fmt.Sprintln(&text, request.Restore)
}

func TestAppendWrite_WritesWhatConvertSelects(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		machine := topology.Table{Name: "m", Options: topology.TableOptions{StateMachine: true}}
		catalog := &Catalog{
			Tables:  []topology.Table{{Name: "a"}, {Name: "b"}, machine},
			Dropped: []topology.DroppedTable{{Name: "b", Index: rapid.Uint64Range(0, 2).Draw(t, "drop")}},
		}
		var parts []Part
		for id := range uint64(3) {
			table := rapid.SampledFrom([]string{"a", "b", "unlisted"}).Draw(t, "table")
			parts = append(parts, Part{
				Snapshot: Snapshot{ID: id + 1, Version: id}, Last: rapid.Bool().Draw(t, "is complete"),
				Entries: pack(Entry{Table: table, Key: fmt.Append(nil, id)}),
			})
		}
		archive := Snapshot{ID: 9, Count: 1, Machine: MachineOf(&machine)}
		parts = append(parts, Part{Snapshot: archive, Last: true, Archive: []byte("state")})
		var export []*Chunk
		for some := range slices.Chunk(parts, rapid.IntRange(1, 4).Draw(t, "parts in a chunk")) {
			export = append(export, &Chunk{Format: Version, Parts: some})
		}
		options := []Options{{}, {Tables: []string{"a"}}, {Tables: []string{"a"}, As: "b"}}
		plan, err := PlanOf(append(export, &Chunk{Catalog: catalog}), rapid.SampledFrom(options).Draw(t, "options"))
		if err != nil {
			t.Fatal(err)
		}
		for _, chunk := range export {
			want, items, _ := plan.Convert(chunk)
			data, isOrdered, err := plan.AppendWrite([]byte(" "), mustMarshal(t, chunk))
			hasArchive := bytes.Contains(data, []byte(`"archive"`))
			if err != nil || data[0] != ' ' || (len(data) > 1) != (items > 0) || isOrdered != hasArchive {
				t.Fatalf("got %q, %t, %v for %d items", data, isOrdered, err, items)
			}
			got, err := Parse(data)
			if items > 0 && (err != nil || describeWrite(t, got) != describeWrite(t, want)) {
				t.Fatalf("got %+v, %v; want %+v", got, err, want)
			}
		}
	})
}
