package machine

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

func TestMessages_MatchTheGoldenFiles(t *testing.T) {
	t.Parallel()
	const index = 1<<62 + 1
	report := progress.Report{
		Epoch: 2, Session: 3, Activity: progress.Applying, Synced: 4, Applied: index, Commands: 5, Lag: 6,
	}
	var messages [][]byte
	for _, message := range []any{
		peerRequest{Kind: requestSnapshot, Storage: "ledger", Created: 7, Partition: 3, Index: index},
		peerResponse{Error: "it has no replica"},
		verdict.Answer{Index: index, Sum: 9, ChecksumVersion: 1, Problem: "why"},
		instruction{Kind: requestVerdict, Index: index, Source: "node-1", Verdict: verdict.Verdict{Difference: "why"}},
		[]replicaReport{{ID: replicaID{Storage: "ledger", Created: 7, Partition: 3}, Report: report}},
	} {
		var encoded bytes.Buffer
		if err := json.NewEncoder(&encoded).Encode(message); err != nil {
			t.Fatal(err)
		}
		messages = append(messages, encoded.Bytes())
	}
	golden.Binary(t, "testdata/v4-messages.golden", messages...)
	golden.Constants(t, "testdata/v4-requests.golden", "peer.go", "Protocol", "request")
}
