package machine

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

func TestMayCompareLater(t *testing.T) {
	t.Parallel()
	stop := &topology.Move{Reason: topology.ReasonStop}
	for _, tc := range []struct {
		name                         string
		move                         *topology.Move
		hasAgreed, hasDiffered, want bool
	}{
		{"a stop waits for a build that has agreed", stop, true, false, true},
		{"no verdict yet", stop, false, false, false},
		{"another partition has differed", stop, true, true, false},
		{"another kind of move", &topology.Move{}, true, false, false},
		{"no move", nil, true, false, false},
	} {
		var m machine
		m.hasAgreed.Store(tc.hasAgreed)
		m.hasDiffered.Store(tc.hasDiffered)
		if got := m.mayCompareLater(&topology.Partition{Move: tc.move}); got != tc.want {
			t.Errorf("%s: got %v", tc.name, got)
		}
	}
}
