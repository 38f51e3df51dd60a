package api_test

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Clients in other languages parse this JSON, so its format must not change.
func TestDocument_MatchesGoldenFile(t *testing.T) {
	t.Parallel()
	snapshot, err := os.ReadFile("../../raftstore/fsm/testdata/log/v13/snapshot")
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
