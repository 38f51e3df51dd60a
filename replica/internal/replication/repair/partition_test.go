package repair

import (
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// This is the case in the package comment.
func TestRepair_ReplacesOnlyTheDamagedSpan(t *testing.T) {
	for name, appliedIndex := range map[string]uint64{"ahead of the source": 905, "behind the source": 890} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			n, span := c.node2, keys("p", "u") // The entries 899 to 903 change these keys.
			n.apply(appliedIndex)
			n.damage(span)
			if n.repairer.Continue(); len(c.requests) > 0 {
				t.Fatal("node-2 asks for a piece before the topology has its mark")
			}
			if n.changes != 1 || !n.repairer.Reports()[0] || n.PrepareSnapshot() || !n.NeedsLog() {
				t.Fatal("node-2 must report the damage, delay its snapshots, and keep its log")
			}

			c.node1.apply(900)
			c.fetch(c.node1)
			c.deliver()
			if appliedIndex < 900 {
				if n.apply(899); n.patch != nil {
					t.Fatal("node-2 installs a piece from its future")
				}
				n.apply(900)
			}
			if n.patch == nil || !reflect.DeepEqual(n.patch.Span, span) || !n.repairer.IsPatching() {
				t.Fatalf("got the patch %+v, want one of the damaged span", n.patch)
			}
			if index, ok := n.patch.Partition(); index != 0 || !ok {
				t.Errorf("the patch belongs to partition %d: %t", index, ok)
			}
			n.installPatch()
			c.run(time.Second)
			n.wantRepaired()
			if !slices.Equal(c.requests, []string{"node-1"}) || !n.PrepareSnapshot() || n.NeedsLog() {
				t.Errorf("node-2 has asked %v, or has not returned to normal", c.requests)
			}
		})
	}
}

func TestRepair_NeedsNoIntactReplica(t *testing.T) {
	c := newCluster(t)
	c.node1.damage(keys("a", "p"))
	c.node2.damage(keys("k", "z"))
	c.node3.damage(keys("a", "k"))
	c.node3.damage(keys("p", "z"))
	c.run(3 * time.Second)
	for _, n := range c.nodes() {
		n.wantRepaired()
	}
}

func TestRepair_OfAWholeReplicaTakesSeveralPieces(t *testing.T) {
	c := newCluster(t)
	c.node2.apply(905) // Its applied state must come from memory, and not from the source.
	c.node2.damage(layout.Span(0))
	c.run(time.Second)
	if c.node2.wantRepaired(); c.node2.patches < 3 {
		t.Errorf("the repair has taken %d pieces", c.node2.patches)
	}
}

func TestRepair_ReplacesDivergedKeys(t *testing.T) {
	c := newCluster(t)
	n := c.node1
	n.store.Set(key("b"), []byte("wrong"))
	n.store.Set(key("bb"), []byte("extra"))
	n.repairer.ReportDiverged(keys("a", "c"))
	if !n.IsDiverged() || n.repairer.IsUnreadable(key("b")) {
		t.Fatal("the keys must be diverged, and readable")
	}

	// The node restarts with the spans from its checkpoint.
	saved := n.repairer.Diverged()
	n.Partition = New(n.repairer.config, n.repairer.env).Add(0, n)
	n.repairer.RestoreDiverged(saved)
	c.run(time.Second)
	n.wantRepaired()
}

func TestRepair_TurnsToTheNextSource(t *testing.T) {
	span := keys("c", "f")
	for name, test := range map[string]struct {
		// before runs before node-1 gets the request, and during runs before it finishes its read.
		before, during func(source *node)
		takes          time.Duration
	}{
		"no response":     {before: func(n *node) { n.isCutOff = true }, takes: pieceTimeout},
		"unknown damage":  {before: func(n *node) { n.rot(span) }},
		"replaying":       {before: func(n *node) { n.applied.ReplayUntil = replog.Position{Epoch: 2} }},
		"far ahead":       {before: func(n *node) { n.apply(950) }, takes: pieceTimeout},
		"behind the log":  {before: func(n *node) { n.applied.Index = firstIndex - 1 }},
		"another history": {before: func(n *node) { n.applied.Epoch = 2 }},
		"another suffix": {during: func(n *node) {
			n.log.Replace(n.log.At(889), []replog.Entry{{Position: replog.Position{Epoch: 2, Index: 890}}})
		}, before: func(n *node) { n.applied.Index = 889 }},
		"found to be wrong": {during: func(n *node) { n.repairer.ReportDiverged(span) }},
		"install in flight": {during: func(n *node) { n.isInstalling = true }},
		"install is done":   {during: func(n *node) { n.installs++ }},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.node1.store.DeleteRange(span) // A piece from node-1 would be wrong.
			c.node2.damage(span)
			if test.before != nil {
				test.before(c.node1)
			}
			c.tick()
			c.deliver()
			if test.during != nil {
				test.during(c.node1)
			}
			c.node1.refusesPatches = true
			if c.run(test.takes - uptime.TickInterval); c.node2.patches > 0 {
				t.Fatal("node-2 has not waited for node-1")
			}
			c.run(4 * uptime.TickInterval)
			c.node2.wantRepaired()
			if len(c.node1.badBlocks) > 0 && !c.node1.IsDamaged() {
				t.Error("node-1 has not reported the damage that it has found")
			}
		})
	}
}

func TestRepair_DropsAPieceThatItNoLongerNeeds(t *testing.T) {
	c := newCluster(t)
	c.node2.damage(keys("c", "f"))
	c.fetch(c.node1)
	c.node2.repairer.Replaced(layout.Span(0))
	if c.deliver(); c.node2.patch != nil || c.node2.NeedsLog() {
		t.Error("node-2 uses a piece after a snapshot has ended its damage")
	}
}

func TestRead_SendsNoKeysOfTheOtherChildOfASplit(t *testing.T) {
	c := newCluster(t)
	c.node1.HandleRequest("node-2", format.SpanSet{layout.Span(0)})
	read := c.node1.reads[0]
	read.maxBytes = math.MaxInt
	c.layout.Partitions = 2
	var sent *Piece
	c.node1.repairer.env.SendPiece = func(_ int, _ string, piece *Piece) { sent = piece }
	if c.node1.runReads(); !sent.span.IsEmpty() {
		t.Errorf("node-1 sends %x, of which the partition has only half", sent.span)
	}
}

func TestContinue_LimitsTheRepairsInFlight(t *testing.T) {
	c := newCluster(t)
	n := c.node2
	c.layout = format.Layout{InitialPartitions: 1, Partitions: 2 * maxRepairs, Buckets: 2 * maxRepairs}
	c.topology.Partitions = slices.Repeat(c.topology.Partitions, c.layout.Partitions)
	for index := range c.layout.Partitions {
		n.repairer.Add(index, n)
		n.damage(c.layout.Span(index))
	}
	c.tick()
	if c.tick(); len(c.requests) != maxRepairs {
		t.Errorf("%d requests are in flight, want %d", len(c.requests), maxRepairs)
	}
}

func TestPatch_WaitsForOtherWorkOnStorage(t *testing.T) {
	for name, set := range map[string]func(c *cluster, isBusy bool){
		"split":   func(c *cluster, isBusy bool) { c.isSplitting = isBusy },
		"install": func(c *cluster, isBusy bool) { c.node2.isInstalling = isBusy },
	} {
		c := newCluster(t)
		c.node2.damage(keys("c", "f"))
		c.fetch(c.node1)
		set(c, true)
		if c.run(time.Second); c.node2.patches > 0 {
			t.Errorf("%s: the patch has not waited", name)
		}
		set(c, false)
		c.run(2 * uptime.TickInterval)
		c.node2.wantRepaired()
	}
}

func TestPatch_IsRepeatedAfterAPause(t *testing.T) {
	c := newCluster(t)
	n := c.node2
	n.damage(keys("c", "f"))
	n.refusesPatches = true
	if c.run(patchRetryInterval); n.patches != 1 || !n.IsDamaged() {
		t.Fatalf("node-2 has tried %d patches, want 1; it is damaged: %t", n.patches, n.IsDamaged())
	}
	n.refusesPatches = false
	c.run(2 * uptime.TickInterval)
	n.wantRepaired()
}

// Node-1 stays intact. Messages arrive in any order, at any time, or never.
func TestRepair_InstallsOnlyExactPatches(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newCluster(t)
		drawNode := func(first int) *node { return c.nodes()[rapid.IntRange(first, 2).Draw(t, "node")] }
		drawSpan := func() kv.Span {
			start := rapid.Int32Range('a', 'z').Draw(t, "start")
			return keys(string(start), string(rapid.Int32Range(start+1, 'z'+1).Draw(t, "end")))
		}
		t.Repeat(map[string]func(*rapid.T){
			"damage": func(*rapid.T) {
				if n := drawNode(1); n.patch == nil {
					n.damage(drawSpan())
				}
			},
			"apply": func(t *rapid.T) {
				if n := drawNode(0); !n.IsApplying() {
					n.apply(n.applied.Index + rapid.Uint64Range(1, 10).Draw(t, "entries"))
				}
			},
			"trim":  func(*rapid.T) { n := drawNode(0); n.log.Trim(n.applied.Index) },
			"fetch": func(*rapid.T) { c.fetch(drawNode(0)) },
			"lose":  func(*rapid.T) { c.inFlight = nil },
			"deliver": func(t *rapid.T) {
				c.inFlight = rapid.Permutation(c.inFlight).Draw(t, "order")
				c.deliver()
			},
			"install": func(*rapid.T) { n := drawNode(1); n.installPatch(); n.wantExact() },
		})

		c.run(uptime.TickInterval)
		last := max(c.node1.applied.Index, c.node2.applied.Index, c.node3.applied.Index)
		for _, n := range c.nodes() {
			n.apply(last)
		}
		c.run(10 * time.Second)
		for _, n := range c.nodes() {
			n.wantRepaired()
		}
	})
}
