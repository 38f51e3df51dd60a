package tablestate

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
)

func TestChanges_ContinueAScanThatIsAheadOfTheEngine(t *testing.T) {
	n := newSampleNode(t)
	put := protocol.Mutation{Key: protocol.Key{Table: "t", Name: "a"}, Value: []byte("new")}
	n.Submit(&Operation{Request: writeRequest(protocol.Call{ID: protocol.CallID{3}}, put), Timeout: time.Second})
	for _, lookup := range n.TakeEffects().Lookups {
		n.must(lookup.Run(n.disk.Store))
		n.LookupDone(lookup)
	}
	n.NextLogBatch()
	n.LogWritten(replicationtest.SegmentBytes)
	n.must(n.NextStorageBatch().WriteTo(n.disk.Store))

	keys := protocol.Range{Table: "t"}
	scan := n.submit(protocol.Request{Op: protocol.OpScan, PartitionCount: 1, Range: keys}).Response
	if applied := n.partitions[0].Applied().Position; scan.Position.Index <= applied.Index {
		t.Fatalf("the scan is at %v, want a position after %v", scan.Position, applied)
	}
	poll := n.submit(protocol.Request{
		Op: protocol.OpChanges, PartitionCount: 1, Range: keys, After: scan.Position, NoWait: true,
	})
	n.StorageWritten()
	n.must(n.settle())

	got := poll.Response
	if n.completions[poll] != 1 || got.Position != scan.Position || got.Revision != scan.Revision {
		t.Errorf("the poll has the response %+v, want revision %d at %v", got, scan.Revision, scan.Position)
	}
}
