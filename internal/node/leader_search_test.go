package node

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

func TestLeaderSearch(t *testing.T) {
	t.Parallel()
	livePeers := func() []fsm.Member {
		return []fsm.Member{
			{RaftAddr: "joiner", GossipAddr: "g1"}, {RaftAddr: "member", GossipAddr: "g2"}, {RaftAddr: "other", GossipAddr: "g3"},
		}
	}
	s := leaderSearch{seeds: []string{"g2"}}
	if got := s.next(nil); got != "" {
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
		{"all of them", "joiner", topology.ErrUnavailable, "other"},
		{"a refusal comes from the leader", "leader", errors.New("gossip has not seen the node"), "leader"},
		{"so does a success", "leader", nil, "leader"},
		{"a silent leader restarts the search", "leader", topology.ErrUnknown, "member"},
	} {
		if step.from != "" {
			s.record(step.from, step.response)
		}
		if got := s.next(livePeers()); got != step.want {
			t.Errorf("%s: got %q, want %q", step.why, got, step.want)
		}
	}
}
