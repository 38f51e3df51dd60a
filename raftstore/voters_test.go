package raftstore

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// healthy returns a live node that has caught up.
func healthy(uuid, zone string) VoterNode {
	return VoterNode{UUID: uuid, Address: uuid + ":1", Zone: zone, Live: true, CaughtUp: true}
}

func failed(uuid string) VoterNode {
	return VoterNode{UUID: uuid, Address: uuid + ":1", Failed: true}
}

func voter(uuid string) Server { return Server{UUID: uuid, Address: uuid + ":1"} }

func TestPlanVoters(t *testing.T) {
	t.Parallel()
	suspended := func(uuid string) VoterNode {
		n := healthy(uuid, "")
		n.Suspended = true
		return n
	}
	lagging := func(uuid string) VoterNode {
		n := healthy(uuid, "")
		n.CaughtUp = false
		return n
	}
	moved := healthy("b", "")
	moved.Address = "elsewhere:1"
	reusedAddress := healthy("d", "")
	reusedAddress.Address = "c:1"
	brieflyDown := VoterNode{UUID: "c", Address: "c:1"}
	restarting := func(uuid string) VoterNode {
		n := healthy(uuid, "")
		n.Stopping = true
		return n
	}
	drained := func(uuid string) VoterNode {
		n := restarting(uuid)
		n.Resigns = true
		return n
	}
	tests := []struct {
		name    string
		servers []Server
		nodes   []VoterNode
		want    string
	}{
		{
			name:    "a single voter needs no change",
			servers: []Server{voter("a")},
			nodes:   []VoterNode{healthy("a", "")},
			want:    "none",
		},
		{
			name:    "a second node is promoted",
			servers: []Server{voter("a")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", "")},
			want:    "promote b",
		},
		{
			name:    "a node that is down is not promoted",
			servers: []Server{voter("a")},
			nodes:   []VoterNode{healthy("a", ""), failed("b")},
			want:    "none",
		},
		{
			name:    "a second voter is promoted even if it is suspended",
			servers: []Server{voter("a")},
			nodes:   []VoterNode{healthy("a", ""), suspended("b")},
			want:    "promote b",
		},
		{
			name:    "a third voter is promoted even if it is suspended",
			servers: []Server{voter("a"), voter("b")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), suspended("c")},
			want:    "promote c",
		},
		{
			name:    "a fourth server is not promoted alone",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), healthy("c", ""), healthy("d", "")},
			want:    "none",
		},
		{
			name:    "a fourth server is promoted when there is a fifth",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes: []VoterNode{
				healthy("a", ""), healthy("b", ""), healthy("c", ""), healthy("d", ""), healthy("e", ""),
			},
			want: "promote d",
		},
		{
			name:    "a suspended fifth server does not count",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes: []VoterNode{
				healthy("a", ""), healthy("b", ""), healthy("c", ""), healthy("d", ""), suspended("e"),
			},
			want: "none",
		},
		{
			name:    "a lagging fifth server does not count",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), healthy("c", ""), healthy("d", ""), lagging("e")},
			want:    "none",
		},
		{
			name:    "an address change needs no configuration change",
			servers: []Server{voter("a"), voter("b")},
			nodes:   []VoterNode{healthy("a", ""), moved},
			want:    "none",
		},
		{
			name:    "a node that reuses a voter's address is promoted",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), failed("c"), reusedAddress},
			want:    "promote d",
		},
		{
			name:    "a voter that is briefly down keeps its vote",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), brieflyDown, healthy("d", "")},
			want:    "none",
		},
		{
			name:    "the replacement for a failed voter is promoted first",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), failed("c"), healthy("d", "")},
			want:    "promote d",
		},
		{
			name:    "a failed voter is demoted once it is replaced",
			servers: []Server{voter("a"), voter("b"), voter("c"), voter("d")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), failed("c"), healthy("d", "")},
			want:    "demote c",
		},
		{
			name:    "a failed voter without a replacement keeps its vote",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), failed("c")},
			want:    "none",
		},
		{
			name:    "a failed voter is demoted when two of five have failed",
			servers: []Server{voter("a"), voter("b"), voter("c"), voter("d"), voter("e")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), healthy("c", ""), failed("d"), failed("e")},
			want:    "demote d",
		},
		{
			name:    "a wiped node's old server is removed first",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), reusedAddress},
			want:    "demote c",
		},
		{
			name:    "no server is removed without a live quorum",
			servers: []Server{voter("a"), voter("b"), voter("c"), voter("d")},
			nodes:   []VoterNode{healthy("a", "")},
			want:    "none",
		},
		{
			name:    "promotion prefers a zone without voters",
			servers: []Server{voter("a"), voter("b")},
			nodes:   []VoterNode{healthy("a", "x"), healthy("b", "y"), healthy("c", "x"), healthy("d", "z")},
			want:    "promote d",
		},
		{
			name:    "a zone swap starts with a promotion",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", "x"), healthy("b", "x"), healthy("c", "x"), healthy("d", "y")},
			want:    "promote d",
		},
		{
			name:    "a zone swap ends with a demotion",
			servers: []Server{voter("a"), voter("b"), voter("c"), voter("d")},
			nodes:   []VoterNode{healthy("a", "x"), healthy("b", "x"), healthy("c", "x"), healthy("d", "y")},
			want:    "demote b",
		},
		{
			name:    "a restarting voter without a replacement keeps its vote",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), restarting("c")},
			want:    "none",
		},
		{
			name:    "the replacement for a restarting voter is promoted first",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), restarting("c"), suspended("d")},
			want:    "promote d",
		},
		{
			name:    "a restarting voter is demoted once it is replaced",
			servers: []Server{voter("a"), voter("b"), voter("c"), voter("d")},
			nodes:   []VoterNode{healthy("a", ""), healthy("b", ""), restarting("c"), suspended("d")},
			want:    "demote c",
		},
		{
			name:    "a restarting voter is demoted if there are two voters",
			servers: []Server{voter("a"), voter("b")},
			nodes:   []VoterNode{healthy("a", ""), restarting("b")},
			want:    "demote b",
		},
		{
			name:    "a restarting non-voter is not promoted",
			servers: []Server{voter("a")},
			nodes:   []VoterNode{healthy("a", ""), restarting("b")},
			want:    "none",
		},
		{
			name:    "the first of two drained voters is demoted",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), drained("b"), drained("c")},
			want:    "demote b",
		},
		{
			name:    "the second of two drained voters is demoted",
			servers: []Server{voter("a"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), drained("b"), drained("c")},
			want:    "demote c",
		},
		{
			name:    "a failed voter is demoted before a drained voter that the quorum needs",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), drained("b"), failed("c")},
			want:    "demote c",
		},
		{
			name:    "a briefly down voter is not demoted for a drained one",
			servers: []Server{voter("a"), voter("b"), voter("c")},
			nodes:   []VoterNode{healthy("a", ""), drained("b"), brieflyDown},
			want:    "none",
		},
		{
			name:    "an unregistered leader is not removed",
			servers: []Server{voter("a")},
			nodes:   nil,
			want:    "none",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			nodes := tt.nodes
			if len(nodes) == 0 {
				nodes = []VoterNode{{UUID: "a", Address: "a:1"}}
			}
			c, ok := PlanVoters(VoterState{Self: "a", MaxVoters: 5, Servers: tt.servers, Nodes: nodes})
			got := "none"
			if ok {
				got = string(c.Action) + " " + c.UUID
			}
			if got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

// applyChange models how Raft applies a configuration change. It rejects one that would have no effect.
func applyChange(servers []Server, c VoterChange) ([]Server, error) {
	i := slices.IndexFunc(servers, func(v Server) bool { return v.UUID == c.UUID })
	switch {
	case c.Action == Promote && i < 0:
		return append(slices.Clone(servers), Server{UUID: c.UUID, Address: c.Address}), nil
	case c.Action == Demote && i >= 0:
		return slices.Delete(slices.Clone(servers), i, i+1), nil
	}
	return nil, fmt.Errorf("the voters %v need no such change", servers)
}

func TestPlanVoters_Converges(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := VoterState{Self: "n0", MaxVoters: rapid.SampledFrom([]int{1, 3, 5, 7}).Draw(t, "max")}
		nodeCount := rapid.IntRange(1, 12).Draw(t, "nodes")
		for i := range nodeCount {
			uuid := fmt.Sprintf("n%d", i)
			// There are fewer than 20 nodes, so the address formula gives each node a different host.
			node := VoterNode{
				UUID: uuid, Address: fmt.Sprintf("h%d:1", rapid.IntRange(0, 14).Draw(t, "addr")*20+i),
				Zone: rapid.SampledFrom([]string{"", "x", "y", "z"}).Draw(t, "zone"),
			}
			node.Live = i == 0 || rapid.IntRange(0, 3).Draw(t, "live") > 0
			node.CaughtUp = node.Live && rapid.Bool().Draw(t, "caught up")
			node.Suspended = rapid.IntRange(0, 3).Draw(t, "suspended") == 0
			node.Failed = !node.Live && rapid.Bool().Draw(t, "failed")
			node.Stopping = rapid.IntRange(0, 3).Draw(t, "stopping") == 0
			node.Resigns = node.Stopping && rapid.Bool().Draw(t, "drained")
			node.ForwardOnly = rapid.IntRange(0, 3).Draw(t, "forward only") == 0
			node.JoinIndex = rapid.Uint64Range(0, 12).Draw(t, "join index")
			if i == 0 || rapid.IntRange(0, 2).Draw(t, "vote") == 0 {
				addr := node.Address
				if rapid.IntRange(0, 4).Draw(t, "moved") == 0 {
					addr = uuid + ":old"
				}
				s.Servers = append(s.Servers, Server{UUID: uuid, Address: addr})
			}
			if i == 0 || rapid.IntRange(0, 5).Draw(t, "departed") > 0 {
				s.Nodes = append(s.Nodes, node)
			}
		}
		if live, voters := liveVoters(s); live < quorum(voters) {
			t.Skip("a leader needs a live quorum")
		}
		const maxRounds = 60 // a generous limit for at most 12 nodes
		for round := 0; ; round++ {
			shuffled := s
			shuffled.Nodes = rapid.Permutation(s.Nodes).Draw(t, "node order")
			shuffled.Servers = rapid.Permutation(s.Servers).Draw(t, "server order")
			change, ok := PlanVoters(s)
			if other, _ := PlanVoters(shuffled); other != change {
				t.Fatalf("the result depends on the input order: %+v or %+v", change, other)
			}
			if !ok {
				break
			}
			if round > maxRounds {
				t.Fatalf("does not converge: still %+v on %+v", change, s)
			}
			if change.UUID == s.Self {
				t.Fatalf("the change affects the leader: %+v", change)
			}
			next, err := applyChange(s.Servers, change)
			if err != nil {
				t.Fatalf("%+v: %v", change, err)
			}
			before, _ := liveVoters(s)
			s.Servers = next
			if after, voters := liveVoters(s); after < quorum(voters) {
				t.Fatalf("%+v loses the quorum: %d of %d voters are live, and %d were before",
					change, after, voters, before)
			} else if change.Action == Promote && voters > max(s.MaxVoters+1, 2) {
				t.Fatalf("%+v results in %d voters, but MaxVoters is %d", change, voters, s.MaxVoters)
			}
		}
		checkSettled(t, s)
	})
}

// liveVoters returns the number of live voters and the total number of voters.
func liveVoters(s VoterState) (live, all int) {
	for _, v := range s.Servers {
		all++
		i := slices.IndexFunc(s.Nodes, func(n VoterNode) bool { return n.UUID == v.UUID })
		if v.UUID == s.Self || (i >= 0 && s.Nodes[i].Live) {
			live++
		}
	}
	return live, all
}

// checkSettled checks the invariants of a configuration that needs no further change.
func checkSettled(t *rapid.T, s VoterState) {
	p := newVoterPlan(s)
	want := min(len(p.staying)+len(p.eligible), s.MaxVoters, minResilientVoters)
	if len(p.staying) < want && p.voters <= s.MaxVoters {
		t.Fatalf("%d voters although %d are possible: %+v", len(p.staying), want, s)
	}
	for _, uuid := range p.stopping {
		if (p.nodes[uuid].Resigns || p.voters%2 == 0) && p.canLose(uuid) {
			t.Fatalf("%s is stopping, but keeps a vote that the quorum does not need: %+v", uuid, s)
		}
	}
	stable := len(p.failed)+len(p.stopping) == 0 && p.live == p.voters
	surplus := len(p.staying) > s.MaxVoters || (len(p.staying) > 2 && len(p.staying)%2 == 0)
	if stable && surplus {
		t.Fatalf("settled with %d live voters, which includes a surplus; MaxVoters is %d", len(p.staying), s.MaxVoters)
	}
}

// settleVoters applies the planned changes to s, and returns them as text.
func settleVoters(t *testing.T, s *VoterState) (changes []string) {
	t.Helper()
	for change, ok := PlanVoters(*s); ok; change, ok = PlanVoters(*s) {
		var err error
		if s.Servers, err = applyChange(s.Servers, change); err != nil || len(changes) > 20 {
			t.Fatalf("after %q: %+v: %v", changes, change, err)
		}
		changes = append(changes, string(change.Action)+" "+change.UUID)
	}
	return changes
}

func TestPlanVoters_FollowsStanding(t *testing.T) {
	t.Parallel()
	// The leader a and the nodes b and c vote, and d does not. They have joined in that order.
	tests := []struct {
		name   string
		change func(a, b, c, d *VoterNode)
		want   []string
	}{
		{"the oldest members keep their votes", func(_, _, _, _ *VoterNode) {}, nil},
		{
			"an older member displaces the newest voter",
			func(_, _, _, d *VoterNode) { d.JoinIndex = 0 },
			[]string{"promote d", "demote c"},
		},
		{"the leader is not displaced", func(a, _, _, _ *VoterNode) { a.JoinIndex = 9 }, nil},
		{
			"an owner displaces an older node that only forwards",
			func(_, b, _, _ *VoterNode) { b.ForwardOnly = true },
			[]string{"promote d", "demote b"},
		},
		{
			"even zones matter more than standing",
			func(a, b, c, d *VoterNode) { a.Zone, b.Zone, c.Zone, d.Zone, d.JoinIndex = "x", "y", "z", "x", 2 },
			nil,
		},
		{
			"a vote moves within its zone",
			func(a, b, c, d *VoterNode) { a.Zone, b.Zone, c.Zone, d.Zone, d.JoinIndex = "x", "y", "z", "y", 0 },
			[]string{"promote d", "demote b"},
		},
		{
			"a suspended node displaces no voter",
			func(_, _, _, d *VoterNode) { d.JoinIndex, d.Suspended = 0, true },
			nil,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			servers := []Server{voter("a"), voter("b"), voter("c")}
			s := VoterState{Self: "a", MaxVoters: 3, Servers: servers}
			for i, uuid := range []string{"a", "b", "c", "d"} {
				s.Nodes = append(s.Nodes, healthy(uuid, ""))
				s.Nodes[i].JoinIndex = uint64(i + 1)
			}
			tt.change(&s.Nodes[0], &s.Nodes[1], &s.Nodes[2], &s.Nodes[3])
			if got := settleVoters(t, &s); !slices.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
