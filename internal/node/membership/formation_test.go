package membership

import (
	"math/bits"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const maxModelNodes = 7

// modelNode is one process in a formationModel.
type modelNode struct {
	formation Formation
	now       time.Duration
	dead      bool
	// responses and sawCluster belong to the round in progress.
	responses  [maxModelNodes]Candidacy
	sawCluster bool
	// group has one bit for each node that this one had reached when it bootstrapped. It is 0 until then.
	group uint
}

// formationModel interleaves the single requests of all nodes. A round may end after any subset of its requests, which
// models every partial, asymmetric and changing DNS answer, every lost request, and every order of starts.
type formationModel struct {
	size, expect int
	nodes        [maxModelNodes]modelNode
}

func freshNode(id string, expect int, vote Candidacy) FreshNode {
	return FreshNode{ID: id, Addr: id + ":1", Ballot: Ballot{Process: id, Expect: expect, Vote: vote}}
}

func modelID(i int) string { return "abcdefg"[i : i+1] }

func newFormationModel(size, expect int) formationModel {
	m := formationModel{size: size, expect: expect}
	for i := range size {
		m.nodes[i].formation = NewFormation(freshNode(modelID(i), expect, Candidacy{}))
	}
	return m
}

func (n *modelNode) isWaiting() bool { return !n.dead && n.group == 0 }

func (m *formationModel) query(from, to int) {
	node, peer := &m.nodes[from], &m.nodes[to]
	switch {
	case !node.isWaiting() || peer.dead:
	case peer.group != 0:
		node.sawCluster = true
	default:
		node.responses[to] = peer.formation.Ballot().Vote
	}
}

// finishRound lets node i query the given peers, and then decide on all responses of its round.
func (m *formationModel) finishRound(i int, peers ...int) {
	node := &m.nodes[i]
	if !node.isWaiting() {
		return
	}
	for _, peer := range peers {
		m.query(i, peer)
	}
	observation := FormationObservation{Now: node.now, ClusterExists: node.sawCluster}
	reached := uint(1) << i
	for peer, vote := range node.responses {
		if vote != (Candidacy{}) {
			observation.Nodes = append(observation.Nodes, freshNode(modelID(peer), m.expect, vote))
			reached |= 1 << peer
		}
	}
	node.responses = [maxModelNodes]Candidacy{}
	node.sawCluster = false
	if _, err := node.formation.Next(observation); err == nil {
		node.group = reached
	}
}

// expireDeadVote advances the clock of node i if its candidate is dead. No other vote expires within the condition.
func (m *formationModel) expireDeadVote(i int) {
	candidate := m.nodes[i].formation.Ballot().Vote.Process[0] - 'a'
	if m.nodes[candidate].dead {
		m.nodes[i].now += FormationTimeout
	}
}

// converge runs rounds in which the nodes of a group reach exactly each other.
func (m *formationModel) converge(group ...int) {
	for range 2 * maxModelNodes {
		for _, i := range group {
			m.expireDeadVote(i)
			m.finishRound(i, group...)
		}
	}
}

func (m *formationModel) clusters() (count int) {
	for i := range m.nodes {
		if m.nodes[i].group != 0 {
			count++
		}
	}
	return count
}

// checkDisjointGroups checks the guarantee. It implies at most one cluster for fewer than 2*expect processes.
func (m *formationModel) checkDisjointGroups(t *testing.T) {
	t.Helper()
	var used uint
	for i := range m.nodes {
		group := m.nodes[i].group
		if group != 0 && (group&used != 0 || bits.OnesCount(group) < m.expect) {
			t.Fatalf("node %d bootstrapped with group %b, others with %b: %+v", i, group, used, *m)
		}
		used |= group
	}
}

func TestFormation_EveryInterleavingFormsOneCluster(t *testing.T) {
	for _, expect := range []int{2, 3} {
		seen := make(map[formationModel]bool)
		var explore func(formationModel)
		explore = func(m formationModel) {
			if seen[m] {
				return
			}
			seen[m] = true
			for from := range m.size {
				for to := range m.size {
					next := m
					if from == to {
						next.finishRound(from)
					} else {
						next.query(from, to)
					}
					explore(next)
				}
			}
			m.converge(0, 1, 2)
			if m.clusters() != 1 {
				t.Fatalf("%d clusters: %+v", m.clusters(), m)
			}
		}
		explore(newFormationModel(3, expect))
		t.Logf("BootstrapExpect %d: %d states", expect, len(seen))
	}
}

// TestFormation_TwoClustersNeedDisjointGroups runs random schedules with crashes.
// It also checks that enough survivors form a cluster once DNS is complete.
func TestFormation_TwoClustersNeedDisjointGroups(t *testing.T) {
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := newFormationModel(4+random.IntN(4), 2+random.IntN(2))
		for range random.IntN(400) {
			i := random.IntN(m.size)
			switch step := random.IntN(100); {
			case step == 0 && m.nodes[i].isWaiting():
				m.nodes[i].dead = true
			case step < 30:
				m.expireDeadVote(i)
				m.finishRound(i)
			default:
				m.query(i, random.IntN(m.size))
			}
		}
		var survivors []int
		for i := range m.size {
			if !m.nodes[i].dead {
				survivors = append(survivors, i)
			}
		}
		m.converge(survivors...)
		m.checkDisjointGroups(t)
		if len(survivors) >= m.expect && m.clusters() == 0 {
			t.Fatalf("seed %d: no cluster formed: %+v", seed, m)
		}
	}
}

// TestFormation_ConditionIsTight has a counterexample just outside each half of the condition.
func TestFormation_ConditionIsTight(t *testing.T) {
	for _, tc := range []struct {
		name         string
		secondGroup  []int
		silence      time.Duration
		wantClusters int
	}{
		{"five nodes", []int{2, 3, 4}, 0, 1},
		{"six nodes", []int{3, 4, 5}, 0, 2},
		{"the bootstrap node is briefly unreachable", []int{1, 2, 3}, FormationTimeout - 1, 1},
		{"the bootstrap node is unreachable for too long", []int{1, 2, 3}, FormationTimeout, 2},
	} {
		m := newFormationModel(6, 3)
		m.finishRound(1, 0)
		m.finishRound(2, 0)
		m.finishRound(0, 1, 2)
		m.converge(tc.secondGroup...)
		for _, i := range tc.secondGroup {
			m.nodes[i].now += tc.silence
		}
		m.converge(tc.secondGroup...)
		if m.clusters() != tc.wantClusters {
			t.Errorf("%s: %d clusters, want %d", tc.name, m.clusters(), tc.wantClusters)
		}
	}
}

func TestFormation_IgnoresVoteForWithdrawnCandidacy(t *testing.T) {
	const a, b, c, d = 0, 1, 2, 3
	m := newFormationModel(4, 2)
	m.finishRound(d, c) // d votes for c.
	m.finishRound(c, b) // c withdraws.
	m.query(d, c)       // d learns that, and is about to change its vote.
	m.finishRound(b, a) // b withdraws.
	m.finishRound(c, b) // c is a candidate again.
	m.finishRound(c, d)
	if m.clusters() != 0 {
		t.Error("c bootstrapped with a vote that no longer binds d")
	}
}

func TestFormation_NonVoterYieldsToAHigherID(t *testing.T) {
	spot, stable := freshNode("a", 2, Candidacy{Process: "a"}), freshNode("b", 2, Candidacy{Process: "b"})
	spot.NonVoter = true
	onSpot, onStable := NewFormation(spot), NewFormation(stable)
	if _, err := onSpot.Next(FormationObservation{Nodes: []FreshNode{stable}}); err == nil {
		t.Fatal("the node that does not vote may bootstrap")
	}
	spot.Ballot = onSpot.Ballot()
	if _, err := onStable.Next(FormationObservation{Nodes: []FreshNode{spot}}); err != nil {
		t.Fatalf("the other node may not bootstrap: %v", err)
	}
}

func TestFormation_CountsNodes(t *testing.T) {
	voter := func(id string) FreshNode { return freshNode(id, 3, Candidacy{Process: "a"}) }
	a, b, c := voter("a"), voter("b"), voter("c")
	secondAddress, duplicate := b, b
	secondAddress.Addr = "[::2]:1"
	duplicate.Process = "another"
	for _, tc := range []struct {
		name    string
		nodes   []FreshNode
		wantErr string
	}{
		{"all nodes", []FreshNode{c, b, secondAddress, a}, ""},
		{"all but this node", []FreshNode{b, c}, ""},
		{"no response", nil, "found 1 of the 3"},
		{"two addresses each", []FreshNode{a, a, b, secondAddress}, "found 2 of the 3"},
		{"duplicate NodeID", []FreshNode{b, duplicate}, "duplicate NodeID"},
		{"another number", []FreshNode{b, c, freshNode("d", 2, a.Vote)}, `"d" at d:1 has 2`},
		{"a rival", []FreshNode{b, c, freshNode("d", 3, Candidacy{Process: "d"})}, `the vote of "d"`},
	} {
		f := NewFormation(a)
		members, err := f.Next(FormationObservation{Nodes: tc.nodes})
		if tc.wantErr == "" && (len(members) != 3 || members[0] != a) {
			t.Errorf("%s: got %v, %v, want a, b and c", tc.name, members, err)
		}
		if tc.wantErr != "" && (err == nil || !strings.Contains(err.Error(), tc.wantErr)) {
			t.Errorf("%s: got error %v, want %q", tc.name, err, tc.wantErr)
		}
	}
}

func TestFormation_WaitsForVanishedCluster(t *testing.T) {
	f := NewFormation(freshNode("a", 1, Candidacy{}))
	for _, o := range []FormationObservation{{ClusterExists: true}, {Now: FormationTimeout - 1}} {
		if _, err := f.Next(o); err == nil {
			t.Errorf("the node bootstraps after %+v", o)
		}
	}
	if _, err := f.Next(FormationObservation{Now: FormationTimeout}); err != nil {
		t.Error(err)
	}
}

func TestCheckFirstMember(t *testing.T) {
	alive := func(id string) topology.Member { return topology.Member{NodeID: id, State: topology.MemberAlive} }
	for _, tc := range []struct {
		name, nodeID string
		third        topology.Member
		wantAdmitted bool
	}{
		{"the winner", "a", alive("c"), true},
		{"another node", "b", alive("c"), false},
		{"a duplicate NodeID", "a", alive("b"), false},
		{"a node that is not alive", "a", topology.Member{NodeID: "c"}, false},
	} {
		err := CheckFirstMember(tc.nodeID, "a", 3, []topology.Member{alive("a"), alive("b"), tc.third})
		if (err == nil) != tc.wantAdmitted {
			t.Errorf("%s: got %v, want admitted = %v", tc.name, err, tc.wantAdmitted)
		}
	}
}
