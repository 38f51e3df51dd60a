package placement_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

func TestWeights_LoadsAreProportional(t *testing.T) {
	t.Parallel()
	for _, weights := range [][]int{{1, 2, 3, 4, 5}, {1, 1, 1, 3}, {100, 101, 99, 300, 1}, {7, 7, 7, 7, 7, 1}} {
		s := newTestCluster(t, 271, len(weights), 1, 2)
		for i, w := range weights {
			s.Nodes[i].Weight = w
		}
		got := placement.Replicas(s.Problem)
		checkValid(t, s.Problem, got)
		replicas := loads(len(weights), got)
		for _, c := range got.Conflicts {
			t.Errorf("weights %v: unexpected conflict: %v", weights, c)
		}
		checkWithinShare(t, s.Nodes, 271*2, replicas)
	}
}

// A node heavier than all the others together holds every partition once; the
// others share the rest.
func TestWeights_CappedAtOneReplicaPerPartition(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 120, 4, 1, 2)
	s.Nodes[0].Weight = 100
	got := placement.Replicas(s.Problem)
	checkValid(t, s.Problem, got)
	replicas := loads(4, got)
	if !slices.Equal(replicas, []int{120, 40, 40, 40}) {
		t.Errorf("replicas = %v, want [120 40 40 40]", replicas)
	}
	want := placement.Conflict{Kind: placement.NodeOutweighed, Node: "node-1", Want: 234, Got: 120}
	if !slices.Contains(got.Conflicts, want) {
		t.Errorf("conflicts %v, want %v", got.Conflicts, want)
	}
}

func TestZones_ReportsConflicts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		rf    int
		zones string // a letter per node
		want  []placement.Conflict
		loads []int
	}{
		{"equal zones", 3, "abcabc", nil, []int{50, 50, 50, 50, 50, 50}},
		{"one zone", 3, "aaaa", nil, []int{75, 75, 75, 75}},
		{"big zone", 3, "aabc", []placement.Conflict{
			{Kind: placement.ZoneOutweighed, Zone: "a", Want: 150, Got: 100},
		}, []int{50, 50, 100, 100}},
		{"zone too small", 4, "aaaaab", []placement.Conflict{
			{Kind: placement.ZonesTooSmall, Want: 2, Got: 3},
			{Kind: placement.ZoneOutweighed, Zone: "a", Want: 334, Got: 300},
		}, []int{60, 60, 60, 60, 60, 100}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newTestCluster(t, 100, len(c.zones), 1, c.rf)
			for i := range c.zones {
				s.Nodes[i].Zone = c.zones[i : i+1]
			}
			got := placement.Replicas(s.Problem)
			checkValid(t, s.Problem, got)
			replicas := loads(len(c.zones), got)
			if !slices.Equal(got.Conflicts, c.want) || !slices.Equal(replicas, c.loads) {
				t.Errorf("replicas %v, want %v; conflicts %v, want %v", replicas, c.loads, got.Conflicts, c.want)
			}
		})
	}
}

// When nodes are assigned to zones, only the replicas that violate the zone cap move.
func TestZones_AssignedToAllNodes(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 300, 6, 1, 3).solved(t).rezone(3)
	got := placement.Replicas(s.Problem)
	checkValid(t, s.Problem, got)
	minCopies := 0
	for _, row := range s.Replicas {
		perZone := map[string]int{}
		for _, n := range row {
			perZone[s.Nodes[n].Zone]++
		}
		minCopies += 3 - len(perZone)
	}
	if got.Copies != minCopies {
		t.Errorf("got %d copies, want %d", got.Copies, minCopies)
	}
}

// When nodes are assigned to zones one at a time, the loads stay balanced at every step. Nothing is
// copied until two nodes share a zone, because nodes without a zone do not form one.
func TestZones_AssignedNodeByNode(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 64, 6, 1, 2).solved(t)
	for n := range s.Nodes {
		s.Nodes = slices.Clone(s.Nodes)
		s.Nodes[n].Zone = fmt.Sprint("zone-", n%3)
		got := placement.Replicas(s.Problem)
		checkValid(t, s.Problem, got)
		if replicas := loads(len(s.Nodes), got); spread(replicas) > 1 || (n < 3 && got.Copies > 0) {
			t.Errorf("with zones on %d of 6 nodes: %d copies, replicas by node %v", n+1, got.Copies, replicas)
		}
		s = s.withPlacement(got)
	}
}

func TestCordon_NodeReceivesNoReplicas(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 256, 8, 1, 3).solved(t)
	s.Nodes = slices.Clone(s.Nodes)
	s.Nodes[2].Cordoned = true
	if got := placement.Replicas(s.Problem); got.Copies != 0 {
		t.Errorf("cordoning made %d copies, want 0", got.Copies)
	}
	before := loads(8, placement.Placement{Replicas: s.Replicas})
	survivors := s.leave(5)
	got := placement.Replicas(survivors.Problem)
	checkValidWithCordons(t, survivors.Problem, got)
	after := loads(7, got)
	if after[2] != before[2] || got.Copies != before[5] {
		t.Errorf("the cordoned node held %d and holds %d; %d copies, want %d",
			before[2], after[2], got.Copies, before[5])
	}
	if rest := slices.Delete(slices.Clone(after), 2, 3); spread(rest) > 1 {
		t.Errorf("replicas = %v, want the uncordoned nodes to differ by at most 1", after)
	}
}

func TestCordon_NewNodeStaysEmpty(t *testing.T) {
	t.Parallel()
	n := newNode("joiner", 1)
	n.Cordoned = true
	got := placement.Replicas(newTestCluster(t, 64, 4, 1, 2).solved(t).join(n).Problem)
	if got.Copies != 0 || len(got.Conflicts) > 0 {
		t.Errorf("got %d copies and conflicts %v, want none", got.Copies, got.Conflicts)
	}
}

func TestPlace_EmptyProblem(t *testing.T) {
	t.Parallel()
	if got := placement.Replicas(placement.Problem{ReplicationFactor: 3}); len(got.Replicas) != 0 || got.Copies != 0 {
		t.Errorf("without partitions: got %+v, want an empty placement", got)
	}
	got := placement.Replicas(placement.Problem{ReplicationFactor: 3, Replicas: make([][]int32, 4)})
	if want := (placement.Conflict{Kind: placement.TooFewNodes, Want: 3}); !slices.Equal(got.Conflicts,
		[]placement.Conflict{want}) {
		t.Errorf("without nodes: conflicts %v, want %v", got.Conflicts, want)
	}
}

func TestConflict_String(t *testing.T) {
	t.Parallel()
	for kind, want := range map[placement.ConflictKind]string{
		placement.TooFewNodes: "too_few_nodes: 5 replicas wanted, but the nodes allow only 4",
		placement.ZonesTooSmall: "zones_too_small: zones are too small for 5 replicas of a partition each, so " +
			"up to 4 share a zone",
		placement.ZoneOutweighed: `zone_outweighed: zone "z" should hold 5 replicas by weight, its cap allows 4`,
		placement.NodeOutweighed: `node_outweighed: node "n" should hold 5 replicas by weight, ` +
			"one per partition allows 4",
		placement.ReplicasUneven: `replicas_uneven: node "n" should hold 5 replicas, it holds 4`,
		placement.PinsShareZone: `pins_share_zone: zone "z" should hold at most 5 replicas of a partition, ` +
			"but 4 are pinned there: unpin that partition",
		placement.ConflictKind("new"): "new: new",
	} {
		c := placement.Conflict{Kind: kind, Node: "n", Zone: "z", Want: 5, Got: 4}
		if got := fmt.Sprintf("%v: %v", c.Kind, c); got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
	}
}

// FuzzPlace builds a problem from bytes. The placement must be valid, and a second run must change
// nothing.
func FuzzPlace(f *testing.F) {
	f.Add([]byte{3, 4, 16, 1, 2, 3, 4, 5, 6, 7, 8, 9})
	f.Add([]byte{2, 7, 40, 0xff, 0x81, 0x42, 3, 200, 100, 7, 7, 7, 0, 0, 1})
	f.Fuzz(func(t *testing.T, raw []byte) {
		next := func() int {
			if len(raw) == 0 {
				return 0
			}
			b := raw[0]
			raw = raw[1:]
			return int(b)
		}
		p := placement.Problem{ReplicationFactor: 1 + next()%6}
		nodes := 1 + next()%10
		p.Replicas = make([][]int32, next()%50)
		p.Primary = make([]int32, len(p.Replicas))
		for i := range nodes {
			b := next()
			p.Nodes = append(p.Nodes, placement.Node{
				Key: fmt.Sprint("n", i), Zone: fmt.Sprint(b % 3), Weight: 1 + b/4%8, Cordoned: b > 240,
			})
		}
		for i := range p.Replicas {
			set := next()
			p.Primary[i] = int32(set%(nodes+1) - 1)
			for n := range nodes {
				if set>>(n%8)&1 == 1 {
					p.Replicas[i] = append(p.Replicas[i], int32(n))
				}
			}
		}
		got := placement.Replicas(p)
		checkValidWithCordons(t, p, got)
		again := placement.Replicas(testCluster{p}.withPlacement(got).Problem)
		if again.Copies != 0 {
			t.Fatalf("second run made %d copies, want none", again.Copies)
		}
	})
}
