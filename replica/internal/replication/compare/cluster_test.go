package compare

import (
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

var layout = format.Layout{InitialPartitions: 1, Partitions: 1, Buckets: 4}

// cluster is one partition on three nodes. Node-1 is the primary. All have applied entry 899, and hold the keys "a" to
// "d". The primary's log ends at entry 900.
type cluster struct {
	t                   *testing.T
	clock               uptime.Clock
	topology            *topology.Topology
	node1, node2, node3 *node
	// needsSnapshot and progressAt are the results of Env.Pace.
	needsSnapshot bool
	progressAt    uptime.Time
	done          []*Comparison
}

// node implements Replica.
type node struct {
	*Partition
	id      string
	store   enginetest.Store
	applied format.AppliedState

	isInactive, isApplying, isDamaged, isCutOff bool
	// checksums are open and have not run. outvoted has the arguments of Env.Outvoted.
	checksums []*Checksum
	outvoted  []kv.Span
	// messagesReady and appliesNeeded count the calls of the Env.
	messagesReady, appliesNeeded int
}

func (n *node) Applied() *format.AppliedState { return &n.applied }
func (n *node) IsActive() bool                { return !n.isInactive }
func (n *node) IsApplying() bool              { return n.isApplying }
func (n *node) IsDamaged() bool               { return n.isDamaged }
func (n *node) IsOpenPrimary() bool           { return n.log.IsPrimary() }

func key(name string) []byte { return format.DataKey(0, "t", name) }

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, topology: enginetest.Topology("node-1", "node-2", "node-3")}
	c.node1, c.node2, c.node3 = c.newNode("node-1"), c.newNode("node-2"), c.newNode("node-3")
	c.node1.log.SetView(enginetest.View("node-2", "node-3"))
	return c
}

func (c *cluster) newNode(id string) *node {
	n := &node{id: id, store: enginetest.Store{}}
	for _, name := range []string{"a", "b", "c", "d"} {
		n.store.Set(key(name), []byte("value"))
	}
	n.setApplied(899)
	log := replog.New(replog.NewLog(n.applied.Position), 899)
	log.SetView(replog.View{Epoch: 1, Session: 1})
	n.Partition = New(id, Env{
		Clock:        &c.clock,
		Topology:     func() *topology.Topology { return c.topology },
		Layout:       func() format.Layout { return layout },
		Pace:         func(int, string) (bool, uptime.Time) { return !c.needsSnapshot, c.progressAt },
		MessageReady: func(int, string) { n.messagesReady++ },
		ApplyNeeded:  func(int) { n.appliesNeeded++ },
		StartChecksum: func(checksum *Checksum) {
			checksum.Open(n.store)
			n.checksums = append(n.checksums, checksum)
		},
		Outvoted: func(span kv.Span) { n.outvoted = append(n.outvoted, span) },
		Done:     func(comparison *Comparison) { c.done = append(c.done, comparison) },
	}).NewPartition(0, log, n)
	return n
}

func (c *cluster) nodes() []*node { return []*node{c.node1, c.node2, c.node3} }

func (n *node) setApplied(index uint64) {
	n.applied.Position = replog.Position{Epoch: 1, Index: index}
	n.store.Set(layout.StateKey(0), n.applied.Encode())
}

// apply writes one storage batch, which ends at an index unless a comparison ends it earlier.
func (n *node) apply(index uint64) {
	n.setApplied(min(index, n.ApplyLimit()))
	n.Continue()
}

// start starts a comparison, and delivers its requests.
func (c *cluster) start(from []byte, maxBytes int) *Comparison {
	comparison := &Comparison{From: from, MaxBytes: maxBytes}
	if c.node1.comparer.Start(c.node1.Partition, comparison) {
		c.node1.Continue()
	}
	c.deliver()
	return comparison
}

// deliver passes on all messages in their encoded form.
func (c *cluster) deliver() {
	for _, from := range c.nodes() {
		for _, to := range c.nodes() {
			for _, m := range from.TakeMessages(to.id) {
				if d := wire.NewDecoder(m.AppendTo(nil)); !from.isCutOff && !to.isCutOff {
					to.Handle(from.id, DecodeMessage(&d))
					to.Continue()
				}
			}
		}
	}
}

// hash runs the open checksums, and delivers the votes and the verdict.
func (c *cluster) hash() {
	for _, n := range c.nodes() {
		for _, checksum := range n.checksums {
			_ = checksum.Run() // ChecksumDone handles the error.
			n.ChecksumDone(checksum)
		}
		n.checksums = nil
	}
	c.deliver()
	c.deliver()
}

func (c *cluster) applyAll() {
	for _, n := range c.nodes() {
		n.apply(900)
	}
}

// compare runs a whole comparison.
func (c *cluster) compare(from []byte, maxBytes int) *Comparison {
	comparison := c.start(from, maxBytes)
	c.applyAll()
	c.hash()
	return comparison
}

func (c *cluster) pass(d time.Duration) {
	for range d / uptime.TickInterval {
		c.clock.Advance(c.clock.Now() + uptime.TickInterval)
		c.node1.Continue()
	}
}

// want checks that a comparison is the only one that has ended since the last call, and checks its result.
func (c *cluster) want(comparison *Comparison, verdict Verdict, reason string) {
	c.t.Helper()
	if len(c.done) != 1 || c.done[0] != comparison {
		c.t.Fatalf("%d comparisons have ended, want only this one", len(c.done))
	}
	c.done = nil
	hasReason := strings.Contains(comparison.Reason, reason) && (comparison.Reason == "") == (reason == "")
	if comparison.Verdict != verdict || !hasReason {
		c.t.Fatalf("got verdict %d and %q, want %d and %q", comparison.Verdict, comparison.Reason, verdict, reason)
	}
	for _, n := range c.nodes() {
		if verdict != VerdictOutvoted && len(n.outvoted) > 0 {
			c.t.Fatalf("%s replaces %x", n.id, n.outvoted)
		}
	}
}
