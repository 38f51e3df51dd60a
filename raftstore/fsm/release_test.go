package fsm

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// forEachReleasedHistory calls f with the histories that TestRecordHistories has recorded in the releases that match
// a pattern.
func forEachReleasedHistory(t *testing.T, pattern string, f func(name string, h recordedHistory)) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join("testdata", "releases", pattern+".json.gz"))
	if len(paths) == 0 {
		t.Fatalf("no release matches %q", pattern)
	}
	for _, path := range paths {
		file, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		var histories []recordedHistory
		decompressor, err := gzip.NewReader(bytes.NewReader(file))
		if err == nil {
			err = json.NewDecoder(decompressor).Decode(&histories)
		}
		if err != nil || len(histories) == 0 {
			t.Fatalf("%s: got %d histories, %v", path, len(histories), err)
		}
		for _, h := range histories {
			f(filepath.Base(path), h)
		}
	}
}

// If this test fails, a rule of Apply has changed. Let the new rule wait for the next cluster version.
func TestApply_HasTheEffectThatEachReleaseHad(t *testing.T) {
	t.Parallel()
	forEachReleasedHistory(t, "*", func(name string, h recordedHistory) {
		got := &topology.Topology{}
		for i, encoded := range h.Entries {
			e, err := DecodeEntry([]byte(encoded))
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			var outcomes []Outcome
			if got, outcomes = Apply(got, uint64(i+1), e); outcomes[0].Kind != h.Outcomes[i] {
				t.Fatalf("%s: got %+v, want %q for the last of these entries:\n%s",
					name, outcomes[0], h.Outcomes[i], strings.Join(h.Entries[:i+1], "\n"))
			}
		}
		want, err := DecodeSnapshot([]byte(h.Snapshot))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		gotBytes, _ := EncodeSnapshot(got)
		if wantBytes, _ := EncodeSnapshot(want); !bytes.Equal(gotBytes, wantBytes) {
			t.Fatalf("%s: got\n%s\nwant\n%s\nafter\n%s", name, gotBytes, wantBytes, strings.Join(h.Entries, "\n"))
		}
	})
}

func TestApply_MigratesVersion11WithTheFirstNewerEntry(t *testing.T) {
	t.Parallel()
	forEachReleasedHistory(t, "6fd86393", func(_ string, h recordedHistory) {
		old, err := DecodeSnapshot([]byte(h.Snapshot))
		if err != nil {
			t.Fatal(err)
		}
		before, _ := EncodeSnapshot(old)
		if ClusterVersionOf(before) != version.MigratedCluster {
			t.Fatalf("a snapshot before the migration has version %d, which the old build refuses", before[0])
		}
		encoded, _ := EncodeEntryAt(old.ClusterVersion, Entry{Commands: []Command{DeleteData{Key: "missing"}}})
		e, err := DecodeEntry(encoded)
		if err != nil {
			t.Fatal(err)
		}
		const index = 1000
		migrated, _ := Apply(old, index, e)
		if migrated.ClusterVersion != version.FirstCluster || migrated.Version != index {
			t.Fatalf("got cluster version %d at index %d", migrated.ClusterVersion, migrated.Version)
		}
		if after, _ := EncodeSnapshot(old); !bytes.Equal(before, after) {
			t.Fatal("the migration has modified the published topology")
		}
		snapshot, _ := EncodeSnapshot(migrated)
		if restored, err := DecodeSnapshot(snapshot); err != nil || !reflect.DeepEqual(restored, migrated) {
			t.Fatalf("got %+v, %v from the snapshot of %+v", restored, err, migrated)
		}
		if !reflect.DeepEqual(migrated.Partitions, old.Partitions) || len(migrated.Tables) != len(old.Tables) ||
			migrated.Restore.ReplacesStore() || migrated.HighestClusterVersion() != version.FirstCluster {
			t.Fatalf("got %+v from %+v", migrated, old)
		}
	})
}

// Version 11 accepted a new tag, so its catalog can have a field under both names.
func TestAdmitTables_AfterVersion11(t *testing.T) {
	t.Parallel()
	kinds := func(paths ...string) map[string]string {
		kinds := map[string]string{"value": "struct", "value.ID": "int"}
		for _, path := range paths {
			kinds[path] = "string"
		}
		return kinds
	}
	untagged := topology.TableFormat{Codec: "cbor", Kinds: kinds("value.Plan")}
	tagged := topology.TableFormat{
		Codec: "cbor", Kinds: kinds("value.p"), GoNames: map[string][]string{"value.p": {"value.Plan"}},
	}
	tier := topology.TableFormat{Codec: "cbor", Kinds: kinds("value.tier")}
	nested := topology.TableFormat{Codec: "cbor", Kinds: kinds("value.base.Plan")}
	nested.Kinds["value.base"] = "struct"
	wider := topology.TableFormat{Codec: "cbor", Kinds: kinds("value.Plan", "value.Note")}
	wrapped := topology.TableFormat{Codec: "gzip", Kinds: tagged.Kinds, GoNames: tagged.GoNames}
	for name, tc := range map[string]struct {
		recorded, program topology.TableFormat
		refusal           string
	}{
		"no tag":            {untagged, untagged, ""},
		"the same tag":      {topology.TableFormat{Codec: "cbor", Kinds: tagged.Kinds}, tagged, ""},
		"a tag added in 11": {topology.TableFormat{Codec: "cbor", Kinds: kinds("value.Plan", "value.p")}, tagged, ""},
		"a tag added now":   {untagged, tagged, "may be a changed tag"},
		"a tag changed now": {tier, tagged, "may be a changed tag"},
		"an embedded tag":   {untagged, nested, "may be a changed tag"},
		"a field added now": {untagged, wider, ""},
		"a custom codec":    {topology.TableFormat{Codec: "gzip", Kinds: untagged.Kinds}, wrapped, ""},
		"another codec":     {untagged, wrapped, "uses the codec"},
	} {
		register := func(t *topology.Topology, incarnation uint64, format topology.TableFormat) RegisterNode {
			return RegisterNode{Tables: []TableDeclaration{{Name: "users", Format: format}}, Node: topology.Node{
				ID: "a", UUID: "a", Incarnation: incarnation, Weight: 1, HasTables: true, Tables: []string{"users"},
				MinClusterVersion: t.ClusterVersion, MaxClusterVersion: t.ClusterVersion,
			}}
		}
		old, _ := Apply(&topology.Topology{}, 1, Entry{isVersion11: true, Commands: []Command{
			Bootstrap{ClusterID: "c", Hash: "xxhash64", ClusterVersion: 11, Config: topology.Config{
				ClusterName: "test", PartitionCount: 1, ReplicationFactor: 1,
			}},
			register(&topology.Topology{ClusterVersion: 11}, 1, tc.recorded),
		}})
		first := register(Migrate(old), 2, tc.program)
		err := first.AdmitTables(Migrate(old))
		if (err == nil) != (tc.refusal == "") || (err != nil && !strings.Contains(err.Error(), tc.refusal)) {
			t.Errorf("%s: got %v, want the refusal %q", name, err, tc.refusal)
		}
		if err != nil {
			continue
		}
		next, outcomes := Apply(old, 2, Entry{Commands: []Command{first}})
		if err := register(next, 3, tc.program).AdmitTables(next); !outcomes[0].Changed() || err != nil {
			t.Errorf("%s: got %+v at the first start, and %v at the second", name, outcomes[0], err)
		}
		retagged := topology.TableFormat{
			Codec: tc.program.Codec, Kinds: kinds("value.x"), GoNames: map[string][]string{"value.x": {"value.Plan"}},
		}
		if c := register(next, 3, retagged); c.CheckTables(next) == nil || c.AdmitTables(next) == nil {
			t.Errorf("%s: the catalog has not learned the Go names from the first start", name)
		}
	}
}
