package tablebackup

import (
	"errors"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

func pack(entries ...Entry) []byte {
	var packer Packer
	for _, e := range entries {
		packer.Add(e)
	}
	return packer.Bytes()
}

func unpack(t *testing.T, packed []byte) (entries []Entry) {
	t.Helper()
	if err := Unpack(packed, func(e Entry) { entries = append(entries, e) }); err != nil {
		t.Fatal(err)
	}
	return entries
}

var sampleEntries = []Entry{
	{Table: "notes", Key: []byte("k"), Value: []byte{0, 255}, TTL: time.Minute, Remaining: time.Second},
	{Table: "notes", Key: []byte{}, Value: []byte{}, InheritsTTL: true},
	{Table: "tokens", Key: []byte{255}, Value: []byte("v"), TTL: 2, Remaining: 1, Deadline: 1 << 62},
}

func TestChunk_MatchesTheGoldenFile(t *testing.T) {
	table := topology.Table{
		Name: "notes", Format: topology.TableFormat{Codec: "raw", Kinds: map[string]string{"value": "string"}},
		Options: topology.TableOptions{TTL: time.Minute, PrimaryOnly: true, WallClockTTL: true}, Created: 2,
	}
	golden.JSON(t, "testdata/v4-chunk.json", Chunk{
		Format: Version, Revision: 9, Clock: time.Hour,
		Catalog: &Catalog{Tables: []topology.Table{table}, Dropped: []topology.DroppedTable{{Name: "old", Index: 3}}},
		Parts: []Part{{
			Snapshot: Snapshot{ID: 1, Partition: 2, Count: 4, Index: 5, Version: 6},
			Repeats:  true, Last: true, Entries: pack(sampleEntries...),
		}},
	})
}

func TestParse_RefusesOlderVersions(t *testing.T) {
	data, err := os.ReadFile("testdata/v2-chunk.json")
	if err != nil {
		t.Fatal(err)
	}
	for _, chunk := range [][]byte{data, []byte(`{"format":1,"table":"notes"}`)} {
		_, err := Parse(chunk)
		if !errors.Is(err, version.ErrIncompatible) || !strings.Contains(err.Error(), "use an older release") {
			t.Errorf("%.20q: got %v, want a refusal", chunk, err)
		}
	}
}

func TestUnpack_ReturnsWholeEntriesOnly(t *testing.T) {
	if got := unpack(t, pack(sampleEntries...)); !reflect.DeepEqual(got, sampleEntries) {
		t.Errorf("got %+v", got)
	}
	packed := pack(sampleEntries[0])
	for size := 1; size < len(packed); size++ {
		if Unpack(packed[:size], func(e Entry) { t.Errorf("got %+v", e) }) == nil {
			t.Errorf("the first %d bytes are accepted", size)
		}
	}
}

func TestPlan_SkipsIncompleteSnapshotsAndDroppedTables(t *testing.T) {
	entry := func(table, key string) Entry { return Entry{Table: table, Key: []byte(key)} }
	export := &Chunk{
		Format: Version,
		Parts: []Part{
			{Snapshot: Snapshot{ID: 1, Version: 5}, Entries: pack(entry("kept", "incomplete"))},
			{Snapshot: Snapshot{ID: 2, Version: 5}, Entries: pack(entry("kept", "a"), entry("dropped", "old"))},
			{Snapshot: Snapshot{ID: 2, Version: 5}, Last: true, Entries: pack(entry("recreated", "old"))},
			{Snapshot: Snapshot{ID: 3, Version: 8}, Last: true, Entries: pack(entry("recreated", "b"))},
		},
		Catalog: &Catalog{
			Tables:  []topology.Table{{Name: "kept"}, {Name: "recreated"}},
			Dropped: []topology.DroppedTable{{Name: "dropped", Index: 6}, {Name: "recreated", Index: 7}},
		},
	}
	summary := NewSummary()
	for _, chunk := range []*Chunk{{Catalog: &Catalog{Tables: []topology.Table{{Name: "dropped"}}}}, export} {
		if err := summary.Add(chunk); err != nil {
			t.Fatal(err)
		}
	}
	plan, err := summary.Plan(Options{})
	if err != nil || len(plan.Tables) != 2 || plan.Tables[0].Keys != 1 || plan.Tables[1].Keys != 1 {
		t.Fatalf("got %+v, %v; want two tables with one key each", plan, err)
	}
	request, _, err := plan.Convert(export)
	if err != nil || !slices.Equal(request.Parts[0].Entries, pack(entry("kept", "a"), entry("recreated", "b"))) {
		t.Errorf("got %+v, %v", request, err)
	}
}

func TestSummary_KnowsNoGoNamesInAnExportFromBeforeTheFirstRelease(t *testing.T) {
	format := topology.TableFormat{Codec: "cbor", Kinds: map[string]string{"value.Plan": "string"}}
	for snapshotClock, want := range map[time.Duration]topology.TableFormat{
		0: format.WithUnknownGoNames(), time.Hour: format,
	} {
		summary := NewSummary()
		err := summary.Add(&Chunk{
			Clock: time.Hour, Catalog: &Catalog{Tables: []topology.Table{{Name: "users", Format: format}}},
			Parts: []Part{{Snapshot: Snapshot{ID: 1, Count: 1, Clock: snapshotClock}, Last: true}},
		})
		if got := summary.Tables()[0].Format; err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("clock %v: got %+v, %v; want %+v", snapshotClock, got, err, want)
		}
	}
}
