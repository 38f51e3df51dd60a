package propose

import (
	"errors"
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// The members may know no leader for a moment. A joining node must then not ask all other joining nodes before it
// returns to the members, because its attempts are up to half a second apart.
func TestLeaderSearch_ReturnsToTheMembers(t *testing.T) {
	t.Parallel()
	peers := []topology.Member{{RaftAddr: "member", GossipAddr: "seed"}}
	for i := range 97 {
		peers = append(peers, topology.Member{RaftAddr: fmt.Sprint("joiner-", i)})
	}
	s := LeaderSearch{Seeds: []string{"seed"}}
	asked := make(map[string]bool)
	for attempt := range len(peers) {
		first, second := s.next(peers, false), s.next(peers, false)
		if first != "member" && second != "member" {
			t.Fatalf("attempts %d and %d went to %s and %s", 2*attempt+1, 2*attempt+2, first, second)
		}
		asked[first], asked[second] = true, true
	}
	if len(asked) != len(peers) {
		t.Errorf("the search has asked %d of %d peers", len(asked), len(peers))
	}
}

func TestLeaderSearch(t *testing.T) {
	t.Parallel()
	livePeers := func() []topology.Member {
		return []topology.Member{
			{RaftAddr: "joiner", GossipAddr: "g1"}, {RaftAddr: "member", GossipAddr: "g2"},
			{RaftAddr: "other", GossipAddr: "g3"},
		}
	}
	s := LeaderSearch{Seeds: []string{"g2"}}
	if got := s.next(nil, false); got != "" {
		t.Errorf("without peers: got %q", got)
	}
	for _, step := range []struct {
		why      string
		from     string // the node that has responded before this step, or ""
		response error
		want     string
	}{
		{why: "a known member comes first", want: "member"},
		{"then the other peers", "member", &fsm.NotLeaderError{}, "joiner"},
		{"but the members in between", "joiner", topology.ErrUnavailable, "member"},
		{"until all were asked", "member", &fsm.NotLeaderError{}, "other"},
		{"a refusal comes from the leader", "leader", errors.New("gossip has not seen the node"), "leader"},
		{"so does a success", "leader", nil, "leader"},
		{"a silent leader restarts the search", "leader", topology.ErrUnknown, "member"},
	} {
		if step.from != "" {
			s.record(step.from, step.response)
		}
		if got := s.next(livePeers(), false); got != step.want {
			t.Errorf("%s: got %q, want %q", step.why, got, step.want)
		}
	}
}

func TestLeaderSearch_MemberForgetsAnEarlierLeader(t *testing.T) {
	t.Parallel()
	var search LeaderSearch
	search.record("old-pod:9001", nil)
	if got := search.next([]topology.Member{{RaftAddr: "new-pod:9001"}}, true); got != "new-pod:9001" {
		t.Errorf("the proposal goes to %s, want the only live peer", got)
	}
}
