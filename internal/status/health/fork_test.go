package health

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func TestFindFork(t *testing.T) {
	t.Parallel()
	type sums = topology.Checksums
	for name, tt := range map[string]struct {
		a, b, c sums
		want    string
	}{
		"all agree":          {sums{9: 1}, sums{9: 1}, sums{9: 1}, ""},
		"an older release":   {nil, sums{9: 1}, sums{9: 1}, ""},
		"no common index":    {sums{7: 1}, sums{8: 2}, sums{9: 3}, ""},
		"one differs":        {sums{9: 1}, sums{9: 2}, sums{9: 1}, "at Raft index 9, a, c against b"},
		"no majority":        {nil, sums{9: 2}, sums{9: 1}, "at Raft index 9, b against c"},
		"all differ":         {sums{9: 3}, sums{9: 2}, sums{9: 1}, "at Raft index 9, a against b against c"},
		"the highest index":  {sums{5: 1, 9: 3}, sums{5: 2, 9: 4}, nil, "at Raft index 9, a against b"},
		"the most nodes":     {sums{5: 1, 9: 3}, sums{5: 2, 9: 4}, sums{5: 2}, "at Raft index 5, a against b, c"},
		"after a checkpoint": {sums{5: 1, 9: 3}, sums{5: 1, 9: 4}, sums{5: 1}, "at Raft index 9, a against b"},
	} {
		if got := FindFork([]NodeChecksums{{"c", tt.c}, {"a", tt.a}, {"b", tt.b}}); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// The fork may be the reason why a node has lost its lease.
func TestOf_ReportsAForkWithoutAQuorum(t *testing.T) {
	t.Parallel()
	for _, noQuorum := range []bool{false, true} {
		got := Of(newHealthyCluster().Topology, Observations{Fork: "a against b", NoQuorum: noQuorum})
		if !got.Has(public.ProblemTopologyDiffers) || got.Status != public.Critical {
			t.Errorf("NoQuorum is %t: got %+v, want the critical problem topology_differs", noQuorum, got)
		}
	}
}
