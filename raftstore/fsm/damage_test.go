package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// newDamageCluster returns a cluster with one partition on n0, n1 and n2, and the empty node n3.
func newDamageCluster(t *testing.T) *checkedCluster {
	c := newCheckedCluster(t, topology.Config{PartitionCount: 1, ReplicationFactor: 3}, 3)
	c.apply(RegisterNode{Node: topology.Node{ID: "n3", UUID: "n3", Incarnation: 1}})
	return c
}

func (c *checkedCluster) setDamaged(damaged bool, nodes ...string) {
	for _, id := range nodes {
		c.apply(ReportDamage{Node: id, Incarnation: c.topo.Node(id).Incarnation, Damaged: map[int]bool{0: damaged}})
	}
}

func (c *checkedCluster) setInSync(inSync bool, node string) {
	p := c.topo.Partitions[0]
	c.apply(MarkReplica{Epoch: p.Epoch, Node: node, Session: p.Replica(node).Session, InSync: inSync})
}

// wantReplicas compares the replicas of partition 0. "*" marks the primary, and "!" marks damage.
func (c *checkedCluster) wantReplicas(want string) {
	c.t.Helper()
	p := c.topo.Partitions[0]
	var replicas []string
	for _, r := range p.Replicas {
		text := r.Node
		if r.Node == p.Primary {
			text += "*"
		}
		if r.Damaged() {
			text += "!"
		}
		if r.State != topology.ReplicaInSync {
			text += "(" + r.State.String() + ")"
		}
		replicas = append(replicas, text)
	}
	if got := strings.Join(replicas, " "); got != want {
		c.t.Fatalf("got %s, want %s", got, want)
	}
}

func TestDamage_FollowersLeaveWithoutStoppingWrites(t *testing.T) {
	c := newDamageCluster(t)
	c.setDamaged(true, "n1", "n2")
	c.setInSync(true, "n1")
	c.wantReplicas("n0* n1!(learner) n2!")
	c.setDamaged(false, "n1")
	c.setInSync(true, "n1")
	c.wantReplicas("n0* n1 n2!(learner)")
	c.apply(FailNode{Node: "n1", UUID: "n1", Incarnation: 1})
	c.setInSync(true, "n2")
	c.wantReplicas("n0* n1(learner) n2!")
}

func TestDamage_ReplicasStayUntilThePrimaryIsIntact(t *testing.T) {
	c := newDamageCluster(t)
	c.apply(Configure{topology.Settings{MinInSyncReplicas: 1}})
	c.setDamaged(true, "n1", "n0", "n2")
	c.setInSync(true, "n1")
	c.wantReplicas("n0*! n1! n2!")
	outcome := c.apply(Split{Count: 2, CapableNodes: map[string]uint64{"n0": 1, "n1": 1, "n2": 1, "n3": 1}})
	if !strings.Contains(outcome.Reason, "damaged") {
		t.Errorf("got %+v, want the split to be refused", outcome)
	}
	c.setDamaged(false, "n0")
	c.wantReplicas("n0* n1!(learner) n2!(learner)")
}

func TestDamage_ElectionPrefersIntactToDamagedToOffline(t *testing.T) {
	c := newDamageCluster(t)
	c.setDamaged(true, "n0", "n1")
	c.apply(FailNode{Node: "n0", UUID: "n0", Incarnation: 1})
	c.wantReplicas("n0!(learner) n1! n2*")
	c.apply(FailNode{Node: "n2", UUID: "n2", Incarnation: 1})
	c.wantReplicas("n0!(learner) n1*! n2(learner)")
}

func TestDamage_LastsAsLongAsTheData(t *testing.T) {
	c := newDamageCluster(t)
	c.setDamaged(true, "n1", "n1")
	c.apply(RegisterNode{Node: topology.Node{ID: "n1", UUID: "n1", Incarnation: 2}})
	c.apply(ReportDamage{Node: "n1", Incarnation: 1, Damaged: map[int]bool{0: false}})
	c.wantReplicas("n0* n1!(learner) n2")
	if n := c.topo.Node("n1"); n.DamageFound != 1 || n.DamageRepaired != 0 {
		t.Errorf("got %d found and %d repaired, want 1 and 0", n.DamageFound, n.DamageRepaired)
	}
	c.apply(RegisterNode{Node: topology.Node{
		ID: "n1", UUID: "n1", Incarnation: 3, Storage: topology.StorageVolatile,
	}})
	c.wantReplicas("n0* n1(learner) n2")
}

func TestDamage_IsNoEvidenceAgainstTheNode(t *testing.T) {
	c := newDamageCluster(t)
	c.setInSync(false, "n1")
	c.setDamaged(true, "n1")
	c.setInSync(false, "n1")
	if c.topo.Partitions[0].Replica("n1").Missed {
		t.Error("the damage counts as a missed write")
	}
}

func TestDamage_OnlyAnIntactCopyReplacesAReplica(t *testing.T) {
	for lateDamage, want := range map[bool]string{false: "n0* n2 n3", true: "n0* n1!(learner) n2 n3!(learner)"} {
		c := newDamageCluster(t)
		c.setDamaged(true, "n1")
		c.apply(MoveStart{Version: c.topo.Partitions[0].Version, From: "n1"})
		c.wantReplicas("n0* n1!(learner) n2")
		c.apply(MoveStart{Version: c.topo.Partitions[0].Version, From: "n1", To: "n3"})
		c.setInSync(true, "n3")
		c.setDamaged(lateDamage, "n3")
		c.apply(MoveSettle{Session: c.topo.Partitions[0].Move.Session})
		c.wantReplicas(want)
	}
}

func TestFallingBehind_IsFencedAndEndsWithTheCopy(t *testing.T) {
	for name, end := range map[string]func(*checkedCluster){
		"caught up": func(c *checkedCluster) { c.setInSync(true, "n1") },
		"node down": func(c *checkedCluster) { c.apply(FailNode{Node: "n1", UUID: "n1", Incarnation: 1}) },
		"failover":  func(c *checkedCluster) { c.apply(FailNode{Node: "n0", UUID: "n0", Incarnation: 1}) },
	} {
		c := newDamageCluster(t)
		c.setInSync(false, "n1")
		mark := MarkFallingBehind{Epoch: 1, Node: "n1", Session: c.topo.Version, FallingBehind: true}
		if outcome := c.apply(mark); !outcome.Changed() {
			t.Fatalf("%s: got %+v, want a change", name, outcome)
		}
		end(c)
		c.apply(mark)
		if c.topo.Partitions[0].Replica("n1").FallingBehind {
			t.Errorf("%s: the flag is still set", name)
		}
	}
}

// The histories start with a replicated partition, which those of TestApply_SeededRandomHistories rarely reach.
func TestDamage_RandomHistories(t *testing.T) {
	t.Parallel()
	start := withHistoryNames(t, newDamageCluster(t).topo)
	for seed := range uint64(2000) {
		h := newHistory(rand.New(rand.NewPCG(seed, 8)).IntN)
		h.topo = start
		for range 80 {
			before, command := h.topo, h.randomCommandWithDamage()
			h.index = before.Version + 1
			h.topo, _ = Apply(before, h.index, Entry{Commands: []Command{command}})
			if err := checkDamageStep(before, h.topo, command); err != nil {
				t.Fatalf("seed %d: %T%+v: %v\n%s%s", seed, command, command, err, formatTopology(before), h)
			}
		}
	}
}

// withHistoryNames renames the nodes of newDamageCluster as nodeName does.
func withHistoryNames(t *testing.T, topo *topology.Topology) *topology.Topology {
	encoded, err := EncodeSnapshot(topo)
	if err != nil {
		t.Fatal(err)
	}
	names := strings.NewReplacer("n0", "a", "n1", "b", "n2", "c", "n3", "d")
	renamed, err := DecodeSnapshot([]byte(names.Replace(string(encoded))))
	if err != nil {
		t.Fatal(err)
	}
	return renamed
}

func (h *history) randomCommandWithDamage() Command {
	p := h.topo.Partitions[h.pick(len(h.topo.Partitions))]
	if len(p.Replicas) == 0 {
		return h.randomCommand()
	}
	r := p.Replicas[h.pick(len(p.Replicas))]
	incarnation := h.topo.Node(r.Node).Incarnation
	switch h.pick(16) {
	case 0, 1, 2:
		return ReportDamage{Node: r.Node, Incarnation: incarnation, Damaged: map[int]bool{p.Index: h.pick(2) == 0}}
	case 3:
		return MarkFallingBehind{
			Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.Session, FallingBehind: true,
		}
	case 4:
		return PromoteReplica{Partition: p.Index, Node: r.Node, DiscardDamaged: true}
	case 5:
		impairment := []topology.Impairment{
			topology.ImpairmentNone, topology.ImpairmentDiskStuck, topology.ImpairmentStoreDown,
		}[h.pick(3)]
		return ReportImpairment{Node: r.Node, Incarnation: incarnation, Impairment: impairment}
	}
	return h.randomCommand()
}

// checkDamageStep verifies that a command has kept every replica and every flag that a repair may need.
func checkDamageStep(before, after *topology.Topology, command Command) error {
	_, isReport := command.(ReportDamage)
	for i, prev := range before.Partitions {
		next := after.Partitions[i]
		if _, isRebuild := command.(RebuildTables); isRebuild {
			if err := checkRebuilds(before, prev, next, command); err != nil {
				return err
			}
		}
		if isReport && next.InSync() < min(prev.InSync(), after.MinInSyncReplicas(next)) {
			return fmt.Errorf("%s: damage has stopped the writes", prev.ID)
		}
		if err := topologytest.CheckUnassignments(before, after, i); err != nil {
			return err
		}
		for _, r := range prev.Replicas {
			oldNode, newNode := before.Node(r.Node), after.Node(r.Node)
			if newNode == nil || newNode.UUID != oldNode.UUID ||
				oldNode.Storage == topology.StorageVolatile || newNode.Storage == topology.StorageVolatile {
				continue // The data may be gone.
			}
			now := next.Replica(r.Node)
			if _, isRebuild := command.(RebuildTables); isRebuild && now != nil && now.Rebuilding() && !now.Damaged() {
				continue // The new store has no damage.
			}
			if now != nil && now.Damaged() != r.Damaged() && !isReport {
				return fmt.Errorf("%s: the flag of %s has changed without a report", prev.ID, r.Node)
			}
			if now == nil && !isSafeRemoval(prev, next, r) {
				return fmt.Errorf("%s: %s may have had the last intact copy of a key", prev.ID, r.Node)
			}
		}
	}
	return Check(after)
}

func isSafeRemoval(prev, next *topology.Partition, removed topology.Replica) bool {
	move := prev.Move
	switch {
	case !removed.Damaged() && !next.HasDamage():
		return true
	case move == nil:
		return false
	case move.To == removed.Node:
		return move.Stage == topology.StagePrepare && !removed.Damaged() && !next.NoIntactReplica()
	}
	replacement := next.Replica(move.To)
	return move.From == removed.Node && replacement != nil && replacement.Intact()
}

func TestDiscardDamaged_NeedsThePrimaryAndEndsWithTheDamage(t *testing.T) {
	c := newDamageCluster(t)
	discard := PromoteReplica{Node: "n0", DiscardDamaged: true}
	c.setDamaged(true, "n0", "n1")
	c.apply(discard)
	c.setDamaged(true, "n2")
	c.apply(PromoteReplica{Node: "n1", DiscardDamaged: true})
	c.apply(PromoteReplica{Node: "n0"})
	c.wantReplicas("n0*! n1! n2!")
	c.apply(discard)
	c.apply(discard)
	c.wantReplicas("n0*! n1!(learner) n2!(learner)")
	c.setDamaged(false, "n0")
	c.setDamaged(true, "n0")
	if p := c.topo.Partitions[0]; p.Losses != 1 || p.DiscardEpoch != p.Epoch || p.Replica("n0").Discarding() {
		t.Fatalf("got %+v, want one loss in this epoch, and no permission for another", p)
	}
	first := c.topo.Partitions[0].DiscardEpoch
	c.apply(discard)
	if p := c.topo.Partitions[0]; p.PreviousDiscardEpoch != first || p.DiscardEpoch <= first {
		t.Fatalf("got %+v, want a second discard after that of epoch %d", p, first)
	}
}
