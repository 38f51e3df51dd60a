package repair

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

var layout = format.Layout{InitialPartitions: 1, Partitions: 1, Buckets: 4}

// key returns the storage key of a record. The tests use the names "a" to "z".
func key(name string) []byte { return format.DataKey(1, "t", name) }

// keys returns the span from one name up to, but without, another.
func keys(start, end string) kv.Span { return kv.Span{Start: key(start), End: key(end)} }

// cluster is one partition on three nodes. It plays the drivers, the network and the control plane. It implements
// Cluster.
type cluster struct {
	t                   rapid.TB
	clock               uptime.Clock
	topology            *topology.Topology
	layout              format.Layout
	isSplitting         bool
	node1, node2, node3 *node
	// inFlight has one function for each message, which delivers it. requests lists all sources that were asked.
	inFlight []func()
	requests []string
}

func (c *cluster) Topology() *topology.Topology { return c.topology }
func (c *cluster) Layout() format.Layout        { return c.layout }
func (c *cluster) IsSplitting() bool            { return c.isSplitting }

// node implements Replica.
type node struct {
	*Partition
	cluster *cluster
	id      string
	log     replog.Log
	applied format.AppliedState
	store   enginetest.Store
	// badBlocks are the keys that storage cannot read, whether or not the repairer knows.
	badBlocks format.SpanSet

	isInstalling, isCutOff, refusesPatches bool
	installs                               uint64
	// The driver has not done this work yet.
	reads         []*Read
	patch         *Patch
	verifications []kv.Span
	drops         []int
	// patches counts the attempts to install one, and changes the calls of Env.DamageChanged.
	patches, changes int
}

func (n *node) Log() *replog.Log              { return &n.log }
func (n *node) Applied() *format.AppliedState { return &n.applied }
func (n *node) Applicable() uint64            { return n.log.Last().Index }
func (n *node) IsActive() bool                { return !n.isInstalling }
func (*node) IsDropping() bool                { return false }
func (n *node) IsApplying() bool              { return n.patch != nil }
func (n *node) IsOpenPrimary() bool           { return n.id == n.cluster.topology.Partitions[0].Primary }
func (n *node) Installs() uint64              { return n.installs }

// Get implements kv.Reader.
func (n *node) Get(key []byte) ([]byte, bool, error) { return n.store.Get(key) }

// NewIterator implements kv.Reader. It fails if the span has a bad block.
func (n *node) NewIterator(span kv.Span) (kv.Iterator, error) {
	if bad := n.badBlocks.Within(span); len(bad) > 0 {
		return nil, &kv.DamageError{Span: bad[0]}
	}
	return n.store.NewIterator(span)
}

// firstIndex is the entry before the logs of a new cluster.
const firstIndex = 860

// newCluster returns three replicas that have applied entry 890.
func newCluster(t rapid.TB) *cluster {
	c := &cluster{t: t, layout: layout, topology: enginetest.Topology("node-1", "node-2", "node-3")}
	c.node1, c.node2, c.node3 = c.newNode("node-1"), c.newNode("node-2"), c.newNode("node-3")
	return c
}

func (c *cluster) nodes() []*node { return []*node{c.node1, c.node2, c.node3} }

func (c *cluster) newNode(id string) *node {
	start := replog.Position{Epoch: 1, Index: firstIndex}
	n := &node{cluster: c, id: id, log: replog.NewLog(start), store: enginetest.Store{}}
	n.applied.Position = start
	n.Partition = New(Config{NodeID: id, PieceBytes: 100}, Env{
		Cluster: c,
		Clock:   &c.clock,
		SendRequest: func(_ int, to string, wanted format.SpanSet) {
			c.requests = append(c.requests, to)
			n.send(to, func(source *node) { source.HandleRequest(id, wanted) })
		},
		SendPiece: func(_ int, to string, piece *Piece) {
			d := wire.NewDecoder(piece.AppendTo(nil))
			n.send(to, func(requester *node) { requester.HandlePiece(id, DecodePiece(&d)) })
		},
		StartRead:         func(read *Read) { n.reads = append(n.reads, read) },
		StartPatch:        func(patch *Patch) { n.patch = patch },
		StartVerification: func(span kv.Span) { n.verifications = append(n.verifications, span) },
		DropSpan:          func(index int) { n.drops = append(n.drops, index) },
		DamageChanged:     func() { n.changes++ },
	}).Add(0, n)
	n.apply(890)
	return n
}

func (n *node) send(to string, handle func(*node)) {
	c := n.cluster
	receiver := c.nodes()[slices.IndexFunc(c.nodes(), func(other *node) bool { return other.id == to })]
	if !receiver.isCutOff {
		c.inFlight = append(c.inFlight, func() { handle(receiver) })
	}
}

func (n *node) replicaInTopology() *topology.Replica {
	return n.cluster.topology.Partitions[0].Replica(n.id)
}

// entryData returns the entry with an index. The entries change the keys "a" to "z" in turn, so entry 900 changes "q".
// Every seventh one deletes its key.
func entryData(index uint64) []byte {
	var b format.Builder
	b.Reset(format.Clocks{}, index, nil)
	if changed := key(string(rune('a' + index%26))); index%7 == 0 {
		b.Remove(format.ChangeDelete, changed, format.Record{})
	} else {
		b.Put(changed, format.Record{}, &protocol.Mutation{Value: []byte("value")})
	}
	return b.Finish()
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// apply applies the entries up to an index, in the partition's current epoch.
func (n *node) apply(through uint64) {
	for index := n.applied.Index + 1; index <= through; index++ {
		position := replog.Position{Epoch: n.cluster.topology.Partitions[0].Epoch, Index: index}
		entries := []replog.Entry{{Position: position, Data: entryData(index)}}
		n.log.Replace(n.log.Last(), entries)
		n.cluster.must(format.ApplyEntry(n.store, layout.Span(0), entries[0].Data))
		n.applied = n.applied.After(entries)
		n.store.Set(layout.StateKey(0), n.applied.Encode())
	}
	n.Continue()
}

// rot destroys a span, and does not report that.
func (n *node) rot(span kv.Span) {
	n.store.DeleteRange(span)
	n.badBlocks = n.badBlocks.With(span)
}

// damage destroys a span, and reports that.
func (n *node) damage(span kv.Span) {
	n.rot(span)
	n.repairer.SetDamage(n.badBlocks)
}

// commitReports sets the node's mark in the topology.
func (n *node) commitReports() {
	if isDamaged, ok := n.repairer.Reports()[0]; ok && isDamaged {
		n.replicaInTopology().Integrity = topology.IntegrityDamaged
	} else if ok {
		n.replicaInTopology().Integrity = topology.IntegritySound
	}
}

func (n *node) runReads() {
	for _, read := range n.reads {
		n.cluster.must(read.Run(n))
		read.Finish()
	}
	n.reads = nil
}

func (n *node) installPatch() {
	patch := n.patch
	if patch == nil {
		return
	}
	n.patch = nil
	n.patches++
	if !n.refusesPatches {
		n.badBlocks = n.badBlocks.Without(patch.Span)
		if !patch.Discard {
			n.store.DeleteRange(patch.Span)
			n.cluster.must(patch.Each(func(key, value []byte) error {
				if !patch.Span.Contains(key) {
					return fmt.Errorf("the patch of %x has the key %x", patch.Span, key)
				}
				n.store.Set(key, value)
				return nil
			}))
		}
	}
	n.repairer.PatchDone(!n.refusesPatches)
}

func (c *cluster) deliver() {
	messages := c.inFlight
	c.inFlight = nil
	for _, deliver := range messages {
		deliver()
	}
}

func (c *cluster) tick() {
	c.clock.Advance(c.clock.Now() + uptime.TickInterval)
	for _, n := range c.nodes() {
		n.commitReports()
		n.repairer.Continue()
	}
}

// run lets time pass. All work and each round trip finishes within a tick.
func (c *cluster) run(d time.Duration) {
	for range d / uptime.TickInterval {
		c.tick()
		c.deliver()
		for _, n := range c.nodes() {
			n.runReads()
		}
		c.deliver()
		for _, n := range c.nodes() {
			n.installPatch()
		}
	}
}

// fetch has a damaged node ask its first source, and leaves the response in flight.
func (c *cluster) fetch(source *node) {
	c.tick()
	c.deliver()
	source.runReads()
}

// wantExact checks that all keys outside the node's damage are the result of the entries that it has applied.
func (n *node) wantExact() {
	n.cluster.t.Helper()
	want, got := enginetest.Store{string(layout.StateKey(0)): n.applied.Encode()}, maps.Clone(n.store)
	for index := uint64(firstIndex + 1); index <= n.applied.Index; index++ {
		n.cluster.must(format.ApplyEntry(want, layout.Span(0), entryData(index)))
	}
	for _, span := range n.DamagedSpans().With(n.badBlocks...) {
		want.DeleteRange(span)
		got.DeleteRange(span)
	}
	if !maps.EqualFunc(got, want, bytes.Equal) {
		n.cluster.t.Fatalf("at entry %d, %s has\n%q, want\n%q", n.applied.Index, n.id, got, want)
	}
}

func (n *node) wantRepaired() {
	n.cluster.t.Helper()
	if n.IsDamaged() || len(n.badBlocks) > 0 || n.replicaInTopology().Damaged() {
		n.cluster.t.Fatalf("%s is still damaged in %q", n.id, n.DamagedSpans())
	}
	n.wantExact()
}
