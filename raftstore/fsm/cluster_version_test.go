package fsm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func bootstrapAt(clusterVersion int) Bootstrap {
	return Bootstrap{
		ClusterID: "c", ClusterVersion: clusterVersion,
		Config: topology.Config{ClusterName: "test", PartitionCount: 1, ReplicationFactor: 1},
	}
}

// registerRelease returns the registration of a node whose release supports the versions from lowest to highest.
func registerRelease(id string, incarnation uint64, lowest, highest int) RegisterNode {
	return RegisterNode{Node: topology.Node{
		ID: id, UUID: "u-" + id, Incarnation: incarnation,
		Release: fmt.Sprintf("0.%d.0", highest), MinClusterVersion: lowest, MaxClusterVersion: highest,
	}}
}

func TestClusterVersion_Rules(t *testing.T) {
	t.Parallel()
	newA, newB, oldB := registerRelease("a", 1, 1, 2), registerRelease("b", 2, 1, 2), registerRelease("b", 1, 1, 1)
	rolledBackB := registerRelease("b", 3, 1, 1)
	failOldB := FailNode{Node: "b", UUID: "u-b", Incarnation: 1}
	failNewB := FailNode{Node: "b", UUID: "u-b", Incarnation: 2}
	raise := RaiseClusterVersion{To: 2}
	manyOld := []Command{bootstrapAt(1)}
	for i := range maxNamedNodes + 2 {
		manyOld = append(manyOld, registerRelease(nodeName(i), 1, 1, 1))
	}
	for _, tc := range []struct {
		name        string
		before      []Command
		command     Command
		wantKind    OutcomeKind
		wantReason  string
		wantVersion int
	}{
		{"a cluster starts at the given version", nil, bootstrapAt(2), OutcomeChanged, "", 2},
		{"raise before the bootstrap", nil, raise, OutcomeConflict, "not bootstrapped", 0},
		{"raise without nodes", []Command{bootstrapAt(1)}, raise, OutcomeConflict, "no node", 1},
		{"every node is new", []Command{bootstrapAt(1), newA, oldB, newB}, raise, OutcomeChanged, "", 2},
		{"a new node is down", []Command{bootstrapAt(1), newA, newB, failNewB}, raise, OutcomeChanged, "", 2},
		{
			"an old node blocks", []Command{bootstrapAt(1), newA, oldB}, raise,
			OutcomeConflict, "not supported by b (active, release 0.1.0, supports 1): upgrade", 1,
		},
		{
			"an old node blocks while it is down", []Command{bootstrapAt(1), newA, oldB, failOldB}, raise,
			OutcomeConflict, "b (down, release 0.1.0, supports 1)", 1,
		},
		{
			"a removed node does not block", []Command{bootstrapAt(1), newA, oldB, failOldB, RemoveNode{Node: "b"}},
			raise, OutcomeChanged, "", 2,
		},
		{"many nodes block", manyOld, raise, OutcomeConflict, "supports 1) and 2 more", 1},
		{"raise again", []Command{bootstrapAt(2), newA}, raise, OutcomeUnchanged, "already", 2},
		{"lower", []Command{bootstrapAt(2), newA}, RaiseClusterVersion{To: 1}, OutcomeInvalid, "cannot go down", 2},
		{
			"a rollback precedes the raise", []Command{bootstrapAt(1), newA, newB, rolledBackB}, raise,
			OutcomeConflict, "b (active", 1,
		},
		{
			"a rollback follows the raise", []Command{bootstrapAt(1), newA, newB, raise}, rolledBackB,
			OutcomeIncompatibleVersion, "has version 2, but ClusterKit 0.1.0 supports 1; use a newer release", 2,
		},
		{
			"a node is too new", []Command{bootstrapAt(1), newA}, registerRelease("b", 1, 2, 3),
			OutcomeIncompatibleVersion, "has version 1, but ClusterKit 0.3.0 supports 2 to 3; use an older release", 1,
		},
		{"a range descends", []Command{bootstrapAt(1)}, registerRelease("b", 1, 2, 1), OutcomeInvalid, "ascending", 1},
	} {
		before, outcomes := Apply(&topology.Topology{}, 1, Entry{Commands: tc.before})
		if err := (Result{Outcomes: outcomes}).Err(); err != nil {
			t.Fatalf("%s: %v", tc.name, err)
		}
		after, outcomes := Apply(before, 2, Entry{Commands: []Command{tc.command}})
		got := outcomes[0]
		if got.Kind != tc.wantKind || !strings.Contains(got.Reason, tc.wantReason) {
			t.Errorf("%s: got %+v, want %q with %q", tc.name, got, tc.wantKind, tc.wantReason)
		}
		if after.ClusterVersion != tc.wantVersion {
			t.Errorf("%s: got cluster version %d, want %d", tc.name, after.ClusterVersion, tc.wantVersion)
		}
		if !got.Changed() && after != before {
			t.Errorf("%s: the rejected command changed the topology", tc.name)
		}
	}
}

// The model keeps the range of each member. It accepts a command exactly if every range still contains the version.
func TestClusterVersion_MatchesModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		drawVersion := func() int { return rapid.IntRange(1, 4).Draw(t, "version") }
		want := drawVersion()
		highestByNode := make(map[string]int)
		topo, _ := Apply(&topology.Topology{}, 1, Entry{Commands: []Command{bootstrapAt(want)}})
		for index := uint64(2); index < 40; index++ {
			id := nodeName(rapid.IntRange(0, 2).Draw(t, "node"))
			var commands []Command
			switch action := rapid.SampledFrom([]string{"start", "raise", "fail", "remove"}).Draw(t, "action"); {
			case action == "start":
				a, b := drawVersion(), drawVersion()
				commands = append(commands, registerRelease(id, index, min(a, b), max(a, b)))
				if min(a, b) <= want && want <= max(a, b) {
					highestByNode[id] = max(a, b)
				}
			case action == "raise":
				to := drawVersion()
				commands = append(commands, RaiseClusterVersion{To: to})
				supported := len(highestByNode) > 0
				for _, highest := range highestByNode {
					supported = supported && to <= highest
				}
				if supported {
					want = max(want, to)
				}
			case topo.Node(id) != nil:
				commands = append(commands, FailNode{Node: id, UUID: "u-" + id, Incarnation: topo.Node(id).Incarnation})
				if action == "remove" {
					commands = append(commands, RemoveNode{Node: id})
					delete(highestByNode, id)
				}
			}
			next, _ := Apply(topo, index, Entry{Commands: commands})
			if err := errors.Join(Check(next), topologytest.CheckStep(topo, next)); err != nil {
				t.Fatalf("%+v: %v", commands, err)
			}
			if next.ClusterVersion != want || len(next.Nodes) != len(highestByNode) {
				t.Fatalf("%+v: got version %d and %d nodes, want %d and %d",
					commands, next.ClusterVersion, len(next.Nodes), want, len(highestByNode))
			}
			topo = next
		}
	})
}

func TestCheck_ReportsClusterVersionViolations(t *testing.T) {
	t.Parallel()
	commands := []Command{bootstrapAt(2), registerRelease("a", 1, 1, 2)}
	valid, _ := Apply(&topology.Topology{}, 1, Entry{Commands: commands})
	changed := *valid
	changed.ClusterVersion = 3
	if err := Check(&changed); err == nil || !strings.Contains(err.Error(), "does not support cluster version 3") {
		t.Errorf("Check with an unsupported version: got %v", err)
	}
	changed.ClusterVersion = 1
	if err := topologytest.CheckStep(valid, &changed); err == nil ||
		!strings.Contains(err.Error(), "went back from 2 to 1") {
		t.Errorf("CheckStep with a lower version: got %v", err)
	}
}
