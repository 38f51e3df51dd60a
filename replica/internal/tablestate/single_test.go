package tablestate

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv/kvtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/ring"
)

const singleSegmentBytes = 16 << 20

func singleConfig(node string) replication.Config {
	return replication.Config{
		NodeID: node, HasLease: func(int, uint64) bool { return true }, SegmentBytes: singleSegmentBytes,
		RetainBytes: 1 << 20, SlowThreshold: 40 * time.Millisecond,
	}
}

// singleNode drives one engine, whose cluster has one partition with four buckets.
type singleNode struct {
	*Evaluator
	*replication.Node
	t     rapid.TB
	store kvtest.Store
	// batches is the encoded log.
	batches [][]byte
	// completions counts how often each operation has completed.
	completions map[*Operation]int
}

// singleTopology returns a topology whose first node is the primary. The nodes must be sorted.
func singleTopology(nodes ...string) *topology.Topology {
	p := &topology.Partition{Epoch: 1, Primary: nodes[0]}
	t := &topology.Topology{
		Version: 1, Hash: ring.XXHash64.String(), InitialPartitions: 1, Buckets: 4,
		Partitions: []*topology.Partition{p},
	}
	for _, id := range nodes {
		t.Nodes = append(t.Nodes, &topology.Node{ID: id, State: topology.NodeActive})
		p.Replicas = append(p.Replicas, topology.Replica{Node: id, State: topology.ReplicaInSync, Session: 1})
	}
	return t
}

// recoverNode connects the two halves as package engine does, which these tests cannot import.
func recoverNode(t rapid.TB, id string, recovery *replication.Recovery, store kv.Reader) (*singleNode, error) {
	clock := new(uptime.Clock)
	n := &singleNode{t: t, Node: replication.New(singleConfig(id), clock), completions: make(map[*Operation]int)}
	n.store, _ = store.(kvtest.Store)
	n.Evaluator = New(Config{QueueBytes: 1 << 20}, n.Node, clock)
	n.SetHash(ring.XXHash64)
	return n, n.Recover(recovery, store, singleSegmentBytes)
}

func (n *singleNode) Advance(now time.Duration) {
	n.Lag().Disk().Exclude(n.Evaluator.clock.Advance(now))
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

func newSingleNode(t rapid.TB, id string, cluster *topology.Topology) *singleNode {
	n, err := recoverNode(t, id, new(replication.Recovery), kvtest.Store{})
	n.must(err)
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
		for _, lookup := range effects.Lookups {
			if err := lookup.Run(n.store); err != nil {
				return err
			}
			n.LookupDone(lookup)
		}
		logBatch := n.NextLogBatch()
		if logBatch != nil {
			n.batches = append(n.batches, logBatch.AppendTo(nil))
			n.LogWritten(singleSegmentBytes)
		}
		storageBatch := n.NextStorageBatch()
		if storageBatch != nil {
			if err := storageBatch.WriteTo(n.store); err != nil {
				return err
			}
			n.StorageWritten()
		}
		if len(effects.Lookups) == 0 && logBatch == nil && storageBatch == nil {
			return nil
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
	n := newSingleNode(t, "a", singleTopology("a"))
	n.Advance(time.Millisecond)
	for _, request := range sampleWrites() {
		if op := n.submit(request); n.completions[op] != 1 || op.Response.Status != protocol.StatusOK {
			t.Fatalf("the sample write failed: %+v", op.Response)
		}
	}
	return n
}

// newSamplePair returns a primary "a" and a follower "b", and the packets with which they have
// replicated the first of sampleWrites.
func newSamplePair(t testing.TB) (primary, follower *singleNode, packets [][]byte) {
	cluster := singleTopology("a", "b")
	primary = newSingleNode(t, "a", cluster)
	follower = newSingleNode(t, "b", cluster)
	send := func(from, to *singleNode) {
		if packet := from.AppendMessages(to.nodeID, nil); len(packet) > 0 {
			packets = append(packets, packet)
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
	return primary, follower, packets
}

// fillLog leaves the node no room for entries.
func (n *singleNode) fillLog() { n.partitions[0].primary.Reserve(singleSegmentBytes / 2) }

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
