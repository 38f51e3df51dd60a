package compare

import (
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

func TestJudge_BlamesOnlyAMinority(t *testing.T) {
	for _, tc := range []struct {
		sums     string
		verdict  Verdict
		outvoted string
	}{
		{"a", VerdictEqual, ""}, {"aaa", VerdictEqual, ""},
		{"baa", VerdictOutvoted, "0"}, {"aab", VerdictOutvoted, "2"}, {"bacaa", VerdictOutvoted, "02"},
		{"ab", VerdictNoMajority, ""}, {"abc", VerdictNoMajority, ""}, {"aabb", VerdictNoMajority, ""},
		{"aabc", VerdictNoMajority, ""},
	} {
		var votes []vote
		for i, sum := range tc.sums {
			votes = append(votes, vote{node: strconv.Itoa(i), digest: digest{sum: uint64(sum)}})
		}
		verdict, accepted, outvoted := judge(votes)
		if verdict != tc.verdict || accepted.sum != 'a' || strings.Join(outvoted, "") != tc.outvoted {
			t.Errorf("%s: got verdict %d for %c against %v", tc.sums, verdict, accepted.sum, outvoted)
		}
	}
}

const wholePartition = 1 << 20

// This is the case in the package comment.
func TestComparison_OutvotesAFlippedBit(t *testing.T) {
	c := newCluster(t)
	c.node3.store[string(key("b"))][0] ^= 1
	comparison := c.start(nil, wholePartition)
	for _, n := range c.nodes() {
		if n.apply(905); n.applied.Index != 900 || n.appliesNeeded == 0 {
			t.Fatalf("%s has applied entry %d, want an immediate batch up to 900", n.id, n.applied.Index)
		}
		// Writes continue while the node hashes.
		n.store.Set(key("later"), []byte(n.id))
		if n.apply(905); n.applied.Index != 905 {
			t.Fatalf("%s still stops at entry %d", n.id, n.applied.Index)
		}
	}
	c.hash()
	c.want(comparison, VerdictOutvoted, "")
	if !slices.Equal(comparison.Outvoted, []string{"node-3"}) || len(c.node1.outvoted)+len(c.node2.outvoted) > 0 {
		t.Errorf("%v are outvoted, want node-3", comparison.Outvoted)
	}
	if !reflect.DeepEqual(c.node3.outvoted, []kv.Span{layout.Span(0)}) || c.node1.messagesReady != 3 {
		t.Errorf("node-3 replaces %x after %d messages of the primary", c.node3.outvoted, c.node1.messagesReady)
	}
}

func TestComparison_ReplacesOnlyTheWrongRange(t *testing.T) {
	twoKeys := 2 * (len(key("a")) + len("value") + checksumKeyCost)
	for name, corrupt := range map[string]func(enginetest.Store){
		"wrong value": func(s enginetest.Store) { s.Set(key("d"), []byte("wrong")) },
		"wrong key":   func(s enginetest.Store) { s.Delete(key("c")); s.Set(key("cc"), []byte("value")) },
		"missing key": func(s enginetest.Store) { s.Delete(key("c")) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			corrupt(c.node1.store) // The primary can be wrong too.
			first := c.compare(nil, twoKeys)
			c.want(first, VerdictEqual, "")
			if first.Bytes != 3*twoKeys {
				t.Errorf("the replicas have read %d bytes, want %d", first.Bytes, 3*twoKeys)
			}

			second := c.compare(first.Next, twoKeys)
			c.want(second, VerdictOutvoted, "")
			want := []kv.Span{{Start: kv.Successor(key("b")), End: kv.Successor(key("d"))}}
			if !reflect.DeepEqual(c.node1.outvoted, want) {
				t.Errorf("the primary replaces %x, want %x", c.node1.outvoted, want)
			}

			c.node1.outvoted = nil
			last := c.compare(second.Next, twoKeys)
			if c.want(last, VerdictEqual, ""); last.Next != nil {
				t.Errorf("the last range is followed by %x", last.Next)
			}
		})
	}
}

func TestComparison_BlamesNoReplicaWithoutATrustedMajority(t *testing.T) {
	for name, prepare := range map[string]func(*cluster){
		"all differ":        func(c *cluster) { c.node2.store.Delete(key("b")) },
		"recorded mismatch": func(c *cluster) { c.topology.Partitions[0].Mismatch = true },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.node3.store.Delete(key("a"))
			prepare(c)
			c.want(c.compare(nil, wholePartition), VerdictNoMajority, "node-3 has the checksum")
		})
	}
}

// Each fault happens once before the comparison, and once while the replicas hash.
func TestComparison_NeedsEveryReplicaIntact(t *testing.T) {
	const refused = "node-2 is damaged or is being replaced"
	second := func(c *cluster) *topology.Replica { return &c.topology.Partitions[0].Replicas[1] }
	for name, test := range map[string]struct {
		fault  func(*cluster)
		reason string
	}{
		"failover":         {func(c *cluster) { c.node1.log.SetView(replog.View{Epoch: 2}) }, reasonNotPrimary},
		"reported damage":  {func(c *cluster) { second(c).Integrity = topology.IntegrityDamaged }, "node-2 is damaged"},
		"learner":          {func(c *cluster) { second(c).State = topology.ReplicaLearner }, "node-2 is not in sync"},
		"needs a snapshot": {func(c *cluster) { c.needsSnapshot = true }, "needs a snapshot"},
		"local damage":     {func(c *cluster) { c.node2.isDamaged = true }, refused},
		"install":          {func(c *cluster) { c.node2.isInactive = true }, refused},
		"split":            {func(c *cluster) { c.node2.log.SetView(replog.View{}) }, refused},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.node3.store.Delete(key("a"))
			test.fault(c)
			c.want(c.compare(nil, wholePartition), VerdictNone, test.reason)

			c = newCluster(t)
			c.node3.store.Delete(key("a"))
			comparison := c.start(nil, wholePartition)
			c.applyAll()
			test.fault(c)
			c.node1.Continue()
			c.hash()
			c.want(comparison, VerdictNone, test.reason)
		})
	}
}

func TestComparison_EndsWithoutAVerdict(t *testing.T) {
	for name, test := range map[string]struct {
		event  func(*cluster)
		reason string
	}{
		"the role ends":     {func(c *cluster) { c.node1.PrimaryStopped() }, reasonNotPrimary},
		"a follower leaves": {func(c *cluster) { c.node1.log.SetView(enginetest.View("node-2")) }, "have changed"},
		"a later epoch":     {func(c *cluster) { c.node2.log.SetView(replog.View{Epoch: 2, Session: 1}) }, "node-2"},
		"applied too much":  {func(c *cluster) { c.node2.setApplied(901); c.node2.Continue() }, "node-2"},
		"storage is behind": {func(c *cluster) { c.node2.applied.Index = 900; c.node2.Continue() }, "node-2"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			comparison := c.start(nil, wholePartition)
			test.event(c)
			c.applyAll()
			c.hash()
			c.want(comparison, VerdictNone, test.reason)
		})
	}
}

func TestComparison_WaitsForTheBatchInFlight(t *testing.T) {
	c := newCluster(t)
	c.node2.isApplying = true
	comparison := c.compare(nil, wholePartition)
	if len(c.done) > 0 {
		t.Fatal("node-2 has hashed while a patch changes its storage")
	}
	c.node2.isApplying = false
	c.node2.Continue()
	c.hash()
	c.want(comparison, VerdictEqual, "")
}

func TestComparison_TimesOutAfterALostMessage(t *testing.T) {
	c := newCluster(t)
	c.node3.isCutOff = true
	comparison := c.compare(nil, wholePartition)
	c.pass(timeout - uptime.TickInterval)
	c.want(c.start(nil, wholePartition), VerdictNone, "another comparison is running")
	c.progressAt = c.clock.Now() // That helps only a lagging follower.
	c.pass(uptime.TickInterval)
	c.want(comparison, VerdictNone, "node-3 has not responded")
}

func TestComparison_WaitsWhileALaggingFollowerApproaches(t *testing.T) {
	c := newCluster(t)
	view := enginetest.View("node-2", "node-3")
	view.Members[1].InSync = false
	c.node1.log.SetView(view)
	c.topology.Partitions[0].Replicas[2].State = topology.ReplicaLagging
	comparison := c.start(nil, wholePartition)
	for range 3 {
		c.progressAt = c.clock.Now()
		c.pass(timeout - uptime.TickInterval)
	}
	c.applyAll()
	c.hash()
	c.want(comparison, VerdictEqual, "")
}

func TestHandle_IgnoresObsoleteMessages(t *testing.T) {
	c := newCluster(t)
	old := c.compare(nil, wholePartition)
	c.want(old, VerdictEqual, "")

	current := c.start(nil, wholePartition)
	c.node1.Handle("node-2", Message{step: stepRefusal, request: old.request})
	c.node1.Handle("node-4", Message{step: stepRefusal, request: current.request})
	c.node2.Handle("node-1", Message{step: stepRequest}) // from an earlier epoch
	c.node2.Handle("node-1", Message{step: stepOutvoted, request: old.request})
	c.node2.Handle("node-4", Message{step: stepOutvoted, request: current.request})
	c.hash()
	c.node2.log.SetView(replog.View{Epoch: 2, Session: 1})
	c.node2.Handle("node-1", Message{step: stepOutvoted, request: current.request})
	c.want(current, VerdictEqual, "")
}

func TestStart_NeedsALocalReplica(t *testing.T) {
	c, comparison := newCluster(t), new(Comparison)
	c.node1.comparer.Start(nil, comparison)
	c.want(comparison, VerdictNone, reasonNotPrimary)
}

func TestDecodeMessage_RefusesAnUnknownStep(t *testing.T) {
	for _, m := range []Message{{step: 0}, {step: stepOutvoted + 1}} {
		d := wire.NewDecoder(m.AppendTo(nil))
		if DecodeMessage(&d); d.Err() == nil {
			t.Errorf("step %d is accepted", m.step)
		}
	}
}
