package propose

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestPropose_TrustsOnlyLeaderResponse checks that a result from any node but the leader counts as an
// unknown outcome.
func TestPropose_TrustsOnlyLeaderResponse(t *testing.T) {
	t.Parallel()
	const leader, other = "10.0.0.1:9001", "10.0.0.2:9001"
	refused := fsm.OutcomeConflict.Errorf("no")
	for _, tc := range []struct {
		name         string
		response     error
		from, leader string
		accepted     bool
	}{
		{"success from the leader", nil, leader, leader, true},
		{"refusal from the leader", refused, leader, leader, true},
		{"success from another node", nil, other, leader, false},
		{"refusal from another node", refused, other, leader, false},
		{"redirect to the leader", &fsm.NotLeaderError{Leader: leader}, other, leader, true},
		{"a joining node knows no leader", nil, other, "", true},
	} {
		err := checkResponder(tc.response, tc.from, tc.leader)
		if (err == nil) != tc.accepted || (err != nil && !errors.Is(err, topology.ErrUnknown)) {
			t.Errorf("%s: checkResponder = %v, want accepted = %v", tc.name, err, tc.accepted)
		}
	}
}
