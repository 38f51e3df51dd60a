package format

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestCommandLog_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	log := Layout{InitialPartitions: 4, Partitions: 4, Buckets: 256}.CommandLog(1, "ledger")
	var entries [][]byte
	for kind := protocol.LogCommand; kind <= protocol.LogBase; kind++ {
		var entry Builder
		entry.Reset(Clocks{WallClock: 7}, 900, nil)
		log.AddChange(&entry, "ann", &protocol.LogChange{Kind: kind, Index: 700, Data: []byte("data")})
		entries = append(entries, entry.Finish())
	}
	golden.Binary(t, "testdata/v1-command-log.golden", entries...)
}

func TestCommandLog_MatchesTheGoldenFileOfAReplay(t *testing.T) {
	t.Parallel()
	log := Layout{InitialPartitions: 4, Partitions: 4, Buckets: 256}.CommandLog(1, "ledger")
	var entry Builder
	entry.Reset(Clocks{WallClock: 7}, 900, nil)
	log.AddChange(&entry, "", &protocol.LogChange{Kind: protocol.LogReplay, Data: []byte("\x05\x03one\x09\x03two")})
	golden.Binary(t, "testdata/v1-command-log-replay.golden", entry.Finish())
}
