package node

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/topology"
)

// TestTheLeaderAloneDecides: what another node says of a proposal is no outcome.
func TestTheLeaderAloneDecides(t *testing.T) {
	t.Parallel()
	const leader, other = "10.0.0.1:9001", "10.0.0.2:9001"
	refused := topology.OutcomeConflict.Errorf("no")
	for _, c := range []struct {
		what         string
		answer       error
		from, leader string
		counts       bool
	}{
		{"the leader's", nil, leader, leader, true},
		{"the leader's refusal", refused, leader, leader, true},
		{"another node's", nil, other, leader, false},
		{"another node's refusal", refused, other, leader, false},
		{"who leads", &topology.NotLeaderError{Leader: leader}, other, leader, true},
		{"a joining node knows no leader", nil, other, "", true},
	} {
		err := checkAnswerer(c.answer, c.from, c.leader)
		if (err == nil) != c.counts || err != nil && !errors.Is(err, topology.ErrUnknown) {
			t.Errorf("%s: %v", c.what, err)
		}
	}
}
