package reconcile

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestCrashRecord_CountsOnlyCallsWhoseProcessHasDied(t *testing.T) {
	t.Parallel()
	cluster := &topology.Topology{Nodes: []*topology.Node{
		{ID: "node-1", Incarnation: 5, State: topology.NodeActive},
		{ID: "node-2", Incarnation: 5, State: topology.NodeDown},
	}}
	notCounted, counted := crashRecord{Attempts: 1, Revision: 8}, crashRecord{Attempts: 2, Revision: 9}
	for name, tc := range map[string]struct {
		open *isolatedCall
		want crashRecord
	}{
		"no open call":           {want: notCounted},
		"the process still runs": {&isolatedCall{Node: "node-1", Incarnation: 5, Revision: 9}, notCounted},
		"the node has restarted": {&isolatedCall{Node: "node-1", Incarnation: 4, Revision: 9}, counted},
		"the node is down":       {&isolatedCall{Node: "node-2", Incarnation: 5, Revision: 9}, counted},
		"the node was removed":   {&isolatedCall{Node: "node-3", Incarnation: 5, Revision: 9}, counted},
	} {
		stored := crashRecord{Attempts: 1, Revision: 8, Open: tc.open}
		if got := stored.settle(cluster); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

func TestCrashRecord_GivesChangedValueFurtherAttempts(t *testing.T) {
	t.Parallel()
	const crashedRevision, newRevision = 8, 9
	for _, tc := range []struct {
		attempts int
		revision uint64
		want     bool
	}{
		{MaxIsolatedAttempts - 1, crashedRevision, false},
		{MaxIsolatedAttempts, crashedRevision, true},
		{2*MaxIsolatedAttempts - 1, newRevision, false},
		{2 * MaxIsolatedAttempts, newRevision, true},
	} {
		crashes := crashRecord{Attempts: tc.attempts, Revision: crashedRevision}
		if got := crashes.mustPark(tc.revision); got != tc.want {
			t.Errorf("%+v: mustPark(%d) = %v, want %v", crashes, tc.revision, got, tc.want)
		}
	}
}
