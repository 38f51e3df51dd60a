package tablestate

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func TestChanges_AfterRecentPositionOmitOlderOnes(t *testing.T) {
	n := newSampleNode(t)
	for range 2 * protocol.RecentInterval / uptime.TickInterval {
		n.Advance(n.now() + uptime.TickInterval)
		n.Tick()
		n.must(n.settle())
	}
	n.submit(putRequest(7, 1))
	got := n.submit(protocol.Request{
		Op: protocol.OpChanges, PartitionCount: 1, Range: protocol.Range{Table: "t"}, After: protocol.RecentPosition(),
	}).Response
	if len(got.Records) != 1 || got.Records[0].Name != "{a}7" {
		t.Errorf("got %+v, want only the last write", got)
	}
}

func TestPrefixWatch_StartsOverAfterAnAcceptedLoss(t *testing.T) {
	n := newSampleNode(t)
	setDiscarding := func(discarding bool) {
		next := enginetest.Topology("a")
		next.Version = n.Topology().Version + 1
		next.Partitions[0].Epoch = 2
		next.Partitions[0].DiscardEpoch = 2
		if discarding {
			next.Partitions[0].Replicas[0].Integrity = topology.IntegrityDiscarding
		}
		n.must(n.SetTopology(next))
		n.must(n.settle())
	}
	keys := protocol.Range{Table: "t"}
	expect := func(name string, after replog.Position, want protocol.Status) {
		t.Helper()
		request := protocol.Request{Op: protocol.OpChanges, PartitionCount: 1, Range: keys, After: after, NoWait: true}
		if op := n.submit(request); n.completions[op] != 1 || op.Response.Status != want {
			t.Errorf("%s got %+v, want status %v", name, op.Response, want)
		}
	}
	scan := protocol.Request{Op: protocol.OpScan, PartitionCount: 1, Range: keys}
	before := n.submit(scan).Response.Position

	setDiscarding(true)
	expect("an old watch during the discard", before, protocol.StatusOverloaded)
	expect("a new Reconcile term", protocol.RecentPosition(), protocol.StatusOK)
	setDiscarding(false)
	expect("an old watch after the discard", before, protocol.StatusCompacted)
	expect("a new watch", n.submit(scan).Response.Position, protocol.StatusOK)
}
