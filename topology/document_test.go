package topology_test

import (
	"encoding/json"
	"flag"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
)

var update = flag.Bool("update", false, "rewrite the golden files in testdata")

// Clients in other languages parse this JSON, so its format must not change.
func TestDocument_MatchesGoldenFile(t *testing.T) {
	t.Parallel()
	snapshot, err := os.ReadFile("../internal/control/fsm/testdata/log/v1/snapshot")
	if err != nil {
		t.Fatal(err)
	}
	sample, err := fsm.DecodeSnapshot(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	got, err := json.MarshalIndent(sample.Document("uint64"), "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	got = append(got, '\n')
	const path = "testdata/cluster.json"
	if *update {
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != string(want) {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
