package placement_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

func withRandomPreferences(t *rapid.T, p placement.Problem) placement.Problem {
	for i := range p.Replicas {
		if to := rapid.IntRange(-1, len(p.Nodes)-1).Draw(t, "preferred"); to >= 0 {
			p.Preferred = append(p.Preferred, placement.Copy{Partition: i, To: int32(to)}) //#nosec G115 -- a few
		}
	}
	return p
}

func TestPreferred_JoiningNodeGetsThePartition(t *testing.T) {
	t.Parallel()
	p := newTestCluster(t, 64, 12, 1, 3).solved(t).join(newNode("new", 1)).Problem
	for i := range p.Replicas {
		p.Preferred = []placement.Copy{{Partition: i, To: 12}}
		if got := placement.Replicas(p).Replicas[i]; !slices.Contains(got, 12) {
			t.Errorf("partition %d is on %v, want it on node 12", i, got)
		}
	}
}

func TestPreferred_BreaksNoRuleAndMovesNothingAtRest(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := withRandomPreferences(t, drawProblem(t))
		got := placement.Replicas(p)
		checkValidWithCordons(t, p, got)
		p.Replicas, p.Preferred = got.Replicas, nil
		if again := placement.Replicas(withRandomPreferences(t, p)); again.Copies > 0 {
			t.Fatalf("the second run made %d copies: %+v", again.Copies, p)
		}
	})
}

func TestPreferred_MinimalCopiesByBruteForce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := withRandomPreferences(t, drawSmallProblem(t, 1))
		lo, hi := evenQuotas(p)
		want := bruteForceCopies(p, lo, hi, len(p.Nodes))
		if got := placement.Replicas(p); want != noPlacement && got.Copies != want {
			t.Fatalf("got %d copies, want %d: %+v\n%+v", got.Copies, want, p, got)
		}
	})
}
