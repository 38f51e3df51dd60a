package machine

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

func TestCheckSkip(t *testing.T) {
	t.Parallel()
	denies := testimony{NeverAcknowledged: true}
	for _, tc := range []struct {
		name string
		// Node a leads epoch 5. Node b takes over in epoch, at revision. The command is 900.
		epoch, revision uint64
		a               testimony
		acceptLoss      bool
		want            string
	}{
		{"both primaries deny", 6, 910, denies, false, ""},
		{"the absent node may have led in between", 7, 910, denies, false, "acknowledged"},
		{"a restart", 6, 910, testimony{}, false, "acknowledged"},
		{"a restart, with consent", 6, 910, testimony{}, true, ""},
		{"a restart of a primary from before the command", 6, 890, testimony{}, false, ""},
		{"applied", 6, 910, testimony{HasApplied: true}, true, "has applied"},
		{"still replaying", 6, 910, testimony{MayApply: true}, true, "may still apply"},
	} {
		var primaries pastPrimaries
		p := &topology.Partition{Replicas: []topology.Replica{{Node: "a"}, {Node: "b"}, {Node: "absent"}}}
		p.Primary, p.Epoch = "a", 5
		primaries.observe(p, tablestate.LogStatus{Revision: 800, IsCurrent: true})
		p.Primary, p.Epoch = "b", tc.epoch
		primaries.observe(p, tablestate.LogStatus{Revision: 800})
		primaries.observe(p, tablestate.LogStatus{Revision: tc.revision, IsCurrent: true})
		err := primaries.checkSkip(map[string]testimony{"a": tc.a, "b": denies}, 900, tc.acceptLoss)
		if (err == nil) != (tc.want == "") || (err != nil && !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: got %v, want %q", tc.name, err, tc.want)
		}
	}
}

func TestCompareSkips(t *testing.T) {
	t.Parallel()
	type log = []format.Removal
	skip := format.Removal{Revision: 950, Kind: protocol.LogSkip, Index: 900}
	repeated := format.Removal{Revision: 960, Kind: protocol.LogSkip, Index: 900}
	earlier := format.Removal{Revision: 960, Kind: protocol.LogSkip, Index: 850}
	restart := format.Removal{Revision: 970, Kind: protocol.LogRestart, Index: 910}
	noted := statedir.State{Skip: 950}
	for _, tc := range []struct {
		name    string
		log     log
		state   statedir.State
		applied uint64
		want    skipFit
	}{
		{"before the command", log{skip}, statedir.State{}, 899, skipFit{latest: 950}},
		{"at the command", log{skip}, statedir.State{}, 900, skipFit{violated: 900}},
		{"past the skip without a note", log{skip}, statedir.State{}, 990, skipFit{violated: 900}},
		{"with a note", log{skip}, noted, 910, skipFit{latest: 950}},
		{"a repeated skip", log{skip, repeated}, noted, 910, skipFit{latest: 950}},
		{"a later skip of an earlier command", log{skip, earlier}, noted, 860, skipFit{latest: 950, violated: 850}},
		{"a skip of the parent", log{skip}, statedir.State{Origin: 910}, 990, skipFit{}},
		{"a log without the skip", nil, noted, 899, skipFit{latest: 950, isMissing: true}},
		{"a restart from a state with the command", log{skip, restart}, statedir.State{}, 910, skipFit{}},
		{"a restart of a log without the skip", log{restart}, noted, 910, skipFit{latest: 950}},
	} {
		if got := compareSkips(tc.log, tc.state, tc.applied); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", tc.name, got, tc.want)
		}
	}
}
