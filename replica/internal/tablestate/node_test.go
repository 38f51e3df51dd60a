package tablestate

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/ring"
)

// singleNode drives one engine, whose cluster has one partition with four buckets.
type singleNode struct {
	*Evaluator
	*replication.Node
	t    rapid.TB
	disk replicationtest.Disk
	// completions counts how often each operation has completed.
	completions map[*Operation]int
}

func (n *singleNode) Advance(now time.Duration) {
	n.Lag().Disk().Advance(n.Evaluator.clock.Advance(now))
}

func (n *singleNode) now() time.Duration { return n.Evaluator.clock.Monotonic() }

func (n *singleNode) Tick() {
	n.Evaluator.Tick()
	n.Node.Tick()
}

type effects struct {
	replication.Effects
	Completed []*Operation
}

func (n *singleNode) TakeEffects() effects {
	return effects{Effects: n.Node.TakeEffects(), Completed: n.Evaluator.TakeEffects().Completed}
}

// newSingleNode connects the two halves as package engine does, which these tests cannot import.
func newSingleNode(t rapid.TB, id string, cluster *topology.Topology) *singleNode {
	clock := new(uptime.Clock)
	n := &singleNode{t: t, disk: replicationtest.Disk{Store: enginetest.Store{}}, completions: make(map[*Operation]int)}
	n.Node = replication.New(replicationtest.Config(id), clock)
	n.Evaluator = New(Config{QueueBytes: 1 << 20}, n.Node, clock)
	n.SetHash(ring.XXHash64)
	n.must(n.Recover(new(replication.Recovery), n.disk.Store, replicationtest.SegmentBytes))
	n.must(n.SetTopology(cluster))
	n.must(n.settle())
	return n
}

func (n *singleNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// settle does all work on the log and on storage. It returns the first error of storage.
func (n *singleNode) settle() error {
	for range 1000 {
		effects := n.TakeEffects()
		for _, op := range effects.Completed {
			n.completions[op]++
		}
		if worked, err := n.disk.Work(n.Node, effects.Lookups); !worked {
			return err
		}
	}
	n.t.Fatal("the engine does not become idle")
	return nil
}

func (n *singleNode) submit(request protocol.Request) *Operation {
	n.t.Helper()
	if err := request.Validate(); err != nil {
		n.t.Fatal(err)
	}
	op := &Operation{Request: request, Timeout: time.Second}
	n.Submit(op)
	n.must(n.settle())
	return op
}

func writeRequest(call protocol.Call, mutations ...protocol.Mutation) protocol.Request {
	call.Epoch = 1
	scope := protocol.Key{Table: "t", Name: "a"}
	write := protocol.Write{Calls: []protocol.Call{call}, Scope: scope, Mutations: mutations}
	return protocol.Request{Op: protocol.OpWrite, PartitionCount: 1, Write: write}
}

// sampleWrites put a record with a TTL and one without, remember a call, and delete the second record.
func sampleWrites() []protocol.Request {
	a, b := protocol.Key{Table: "t", Name: "a"}, protocol.Key{Table: "t", Name: "b"}
	return []protocol.Request{
		writeRequest(
			protocol.Call{ID: protocol.CallID{1}, IdempotencyKey: "once", Fingerprint: 7, Result: []byte("result")},
			protocol.Mutation{Key: a, Value: []byte("one"), TTL: time.Second},
			protocol.Mutation{Key: b, Value: []byte("two"), TTL: protocol.NoTTL},
		),
		writeRequest(protocol.Call{ID: protocol.CallID{2}}, protocol.Mutation{Key: b, Delete: true}),
	}
}

// newSampleNode returns a primary without followers that has applied sampleWrites.
func newSampleNode(t testing.TB) *singleNode {
	n := newSingleNode(t, "a", enginetest.Topology("a"))
	n.Advance(time.Millisecond)
	for _, request := range sampleWrites() {
		if op := n.submit(request); n.completions[op] != 1 || op.Response.Status != protocol.StatusOK {
			t.Fatalf("the sample write failed: %+v", op.Response)
		}
	}
	return n
}

// newCutOffPrimary returns a primary that has replicated the first of sampleWrites to a follower. The follower receives
// nothing from then on.
func newCutOffPrimary(t testing.TB) *singleNode {
	cluster := enginetest.Topology("a", "b")
	primary := newSingleNode(t, "a", cluster)
	follower := newSingleNode(t, "b", cluster)
	send := func(from, to *singleNode) {
		if packet := from.AppendMessages(to.nodeID, nil); len(packet) > 0 {
			to.must(to.Receive(from.nodeID, packet))
			to.must(to.settle())
		}
	}
	op := primary.submit(sampleWrites()[0])
	for range 3 {
		send(primary, follower)
		send(follower, primary)
	}
	if primary.completions[op] != 1 || op.Response.Status != protocol.StatusOK {
		t.Fatalf("the sample write failed: %+v", op.Response)
	}
	return primary
}

// fillLog leaves the node no room for entries.
func (n *singleNode) fillLog() { n.partitions[0].primary.Reserve(replicationtest.SegmentBytes / 2) }

// trimLog writes to another table until the log in memory has none of its present entries.
func (n *singleNode) trimLog() {
	p := n.partitions[0]
	last := p.LastIndex()
	filler := protocol.Mutation{Key: protocol.Key{Table: "filler", Name: "a"}, Value: make([]byte, 600<<10)}
	for id := range byte(3) {
		n.submit(writeRequest(protocol.Call{ID: protocol.CallID{id, 0xff}, Since: p.Applied().Position}, filler))
	}
	if p.Log().Base().Index < last {
		n.t.Fatalf("the log still starts at %v", p.Log().Base())
	}
}
