package replication_test

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// node drives a replication.Node without tables. Its cluster starts with one partition.
type node struct {
	*replication.Node
	replicationtest.Disk
	t        testing.TB
	clock    uptime.Clock
	listener *recorder
	// snapshots are those that settle has found in the effects.
	snapshots []*replication.OutgoingSnapshot
}

func recoverNode(t testing.TB, id string, recovery *replication.Recovery, store kv.Reader) (*node, error) {
	n := &node{t: t, listener: &recorder{t: t, replicas: make(map[int]*recordedReplica)}}
	n.Store, _ = store.(enginetest.Store)
	n.Node = replication.New(replicationtest.Config(id), &n.clock)
	n.SetListener(n.listener)
	return n, n.Recover(recovery, store, replicationtest.SegmentBytes)
}

func newNode(t testing.TB, id string, cluster *topology.Topology) *node {
	n, err := recoverNode(t, id, new(replication.Recovery), enginetest.Store{})
	n.must(err)
	n.must(n.SetTopology(cluster))
	n.must(n.settle())
	return n
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// partition returns the replica of the first partition.
func (n *node) partition() *replication.Partition { return n.listener.replicas[0].partition }

// settle does all work on the log and on storage. It returns the first error of storage.
func (n *node) settle() error {
	for range 1000 {
		effects := n.TakeEffects()
		n.snapshots = append(n.snapshots, effects.Snapshots...)
		if worked, err := n.Work(n.Node, effects.Lookups); !worked {
			return err
		}
	}
	n.t.Fatal("the node does not become idle")
	return nil
}

// tick lets time pass, and ticks once.
func (n *node) tick(d time.Duration) {
	n.Lag().Disk().Advance(n.clock.Advance(n.clock.Monotonic() + d))
	n.Tick()
}

// propose appends an entry to the log in memory.
func (n *node) propose(data []byte) {
	n.partition().Primary().Propose(data)
	n.partition().ScheduleWork()
}

// write proposes an entry, and does the disk work.
func (n *node) write(data []byte) {
	n.propose(data)
	n.must(n.settle())
}

// exchange delivers packets in both directions until neither node has any, and returns them.
func exchange(a, b *node) (packets [][]byte) {
	send := func(from, to *node) bool {
		packet := from.AppendMessages(to.Config().NodeID, nil)
		if len(packet) > 0 {
			packets = append(packets, packet)
			to.must(to.Receive(from.Config().NodeID, packet))
			to.must(to.settle())
		}
		return len(packet) > 0
	}
	for range 1000 {
		if sent, answered := send(a, b), send(b, a); !sent && !answered {
			return packets
		}
	}
	a.t.Fatal("the nodes do not become idle")
	return nil
}

const (
	// sampleOrdinal is the bucket of all keys in these tests.
	sampleOrdinal = 3
	// firstRevision is the revision that the tables give the first write of epoch 1.
	firstRevision = 1<<40 + 1
)

// putEntry returns an entry that puts a value of the given size.
func putEntry(size int) []byte {
	var b format.Builder
	b.Reset(format.Clocks{}, firstRevision, nil)
	b.Put(format.DataKey(sampleOrdinal, "t", "a"), format.Record{}, &protocol.Mutation{Value: make([]byte, size)})
	return b.Finish()
}

// sampleEntries are those of the golden files. The first puts a record with a TTL and one without, and remembers a
// call. The second deletes a record.
func sampleEntries(clock time.Duration) (first, second []byte) {
	now := format.Clocks{format.PartitionClock: clock}
	keyA, keyB := format.DataKey(sampleOrdinal, "t", "a"), format.DataKey(sampleOrdinal, "t", "b")
	call := format.IdempotencyKey(sampleOrdinal, protocol.Key{Table: "t", Name: "a"}, "once")

	var b format.Builder
	b.Reset(now, firstRevision, []protocol.Call{{ID: protocol.CallID{1}, Result: []byte("result")}})
	b.Put(keyA, format.Record{}, &protocol.Mutation{Value: []byte("one"), TTL: time.Second})
	b.Put(keyB, format.Record{}, &protocol.Mutation{Value: []byte("two"), TTL: protocol.NoTTL})
	b.Put(call, format.Record{}, &protocol.Mutation{Value: []byte("\x07\x01result"), TTL: 10 * time.Minute})
	first = b.Finish()

	b.Reset(now, firstRevision+1, []protocol.Call{{ID: protocol.CallID{2}}})
	b.Remove(format.ChangeDelete, keyB, format.Record{})
	return first, b.Finish()
}

// newSampleNode returns a primary without followers that has applied sampleEntries.
func newSampleNode(t testing.TB) *node {
	n := newNode(t, "a", enginetest.Topology("a"))
	first, second := sampleEntries(time.Millisecond)
	n.write(first)
	n.write(second)
	return n
}

// newSamplePair returns a primary "a" and a follower "b", and the packets with which they have replicated the first of
// sampleEntries.
func newSamplePair(t testing.TB) (primary, follower *node, packets [][]byte) {
	cluster := enginetest.Topology("a", "b")
	primary, follower = newNode(t, "a", cluster), newNode(t, "b", cluster)
	first, _ := sampleEntries(0)
	primary.listener.onOpened = func() { primary.partition().Primary().Propose(first) }
	packets = exchange(primary, follower)
	if applied := primary.partition().Applied(); applied.Revision != firstRevision {
		t.Fatalf("the primary has applied only %+v", applied)
	}
	return primary, follower, packets
}

// startDrop takes the replica from the node.
func (n *node) startDrop() {
	without := enginetest.Topology("a")
	without.Version++
	without.Partitions[0] = &topology.Partition{Epoch: 1}
	n.must(n.SetTopology(without))
}

func (n *node) startSplit() {
	split := enginetest.Topology("a")
	split.Version += 2
	split.Partitions = append(split.Partitions, split.Partitions[0])
	n.must(n.SetTopology(split))
}
