package disk

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestIdentity_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	identity, err := ReadIdentity(t.TempDir(), "node-7")
	if err != nil {
		t.Fatal(err)
	}
	err = identity.update(func(record *identityRecord) {
		*record = identityRecord{
			Format: identityFormat, UUID: "6f1c2a8e-0d3b-4f57-9c1e-2b7a5d9e4c10", NodeID: "node-7", ClusterID: "c-1",
			ClusterName: "shop", Incarnation: 41, Partitions: 16, ClusterVersion: 13,
		}
	})
	content, readErr := os.ReadFile(identity.path("identity.json"))
	if err := errors.Join(err, readErr, identity.Close()); err != nil {
		t.Fatal(err)
	}
	golden.Format(t, "testdata/identity-12.json", content)
}

func sampleConfiguration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{
		{Suffrage: raft.Voter, ID: "u-1", Address: "u-1@a:1"},
		{Suffrage: raft.Nonvoter, ID: "u-2", Address: "u-2@b:1"},
	}}
}

// The DataDirs in replica/testdata/releases cover reading.
func TestStorage_MatchesTheGoldenFiles(t *testing.T) {
	t.Parallel()
	tail := tailRecord(5)
	golden.Binary(t, fmt.Sprintf("testdata/v%d-log.golden", logFormat),
		appendChecksum(&raft.Log{Index: 5, Term: 2, Data: []byte("data")}).Extensions,
		tail.Data, tail.Extensions,
		appendValueChecksum(keyTerm, []byte{7: 2}),
		KeyUUID, keyFormat, keySnapshot)
	meta := &raft.SnapshotMeta{Index: 5, Term: 2, Configuration: sampleConfiguration(), ConfigurationIndex: 3}
	golden.Binary(t, "testdata/v1-snapshot-header.golden", snapshotHeader(meta))
}
