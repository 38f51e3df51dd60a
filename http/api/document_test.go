package api_test

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// Clients in other languages parse this JSON, so its format must not change.
func TestDocument_MatchesGoldenFile(t *testing.T) {
	t.Parallel()
	snapshot, err := os.ReadFile("../../internal/control/fsm/testdata/log/v7/snapshot")
	if err != nil {
		t.Fatal(err)
	}
	sample, err := fsm.DecodeSnapshot(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	got, err := json.MarshalIndent(httpjson.NewDocument(sample, "uint64"), "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "testdata/cluster.json", append(got, '\n'))
}
