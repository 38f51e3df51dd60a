package hashring_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/ring/hashring"
)

func nodeIDs(n int) []string {
	ids := make([]string, n)
	for i := range ids {
		ids[i] = fmt.Sprintf("node-%d", i+1)
	}
	return ids
}

func TestIdealOwners_BoundedAndIndependentOfOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		partitions := rapid.IntRange(1, 300).Draw(t, "partitions")
		members := rapid.SliceOfNDistinct(rapid.StringMatching(`[a-z0-9-]{1,12}`), 1, 40, rapid.ID[string]).Draw(t,
			"members")
		owners, err := hashring.IdealOwners(partitions, members)
		if err != nil {
			t.Fatal(err)
		}
		bound := (partitions + len(members) - 1) / len(members)
		load := map[string]int{}
		for _, o := range owners {
			if !slices.Contains(members, o) {
				t.Fatalf("owner %q is not a member", o)
			}
			load[o]++
			if load[o] > bound {
				t.Fatalf("%s owns %d partitions, want at most %d", o, load[o], bound)
			}
		}
		shuffled := rapid.Permutation(members).Draw(t, "shuffled")
		again, err := hashring.IdealOwners(partitions, shuffled)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(owners, again) {
			t.Fatal("the order of members changed the owners")
		}
	})
}

func TestIdealOwners_MoreMembersThanPartitions(t *testing.T) {
	t.Parallel()
	for _, n := range []int{10, 20, 40} {
		owners, err := hashring.IdealOwners(8, nodeIDs(n))
		if err != nil || len(owners) != 8 {
			t.Fatalf("%d members: got %d owners and error %v, want 8 owners", n, len(owners), err)
		}
	}
}

func TestIdealOwners_LargeRingStaysEven(t *testing.T) {
	t.Parallel()
	for _, n := range []int{101, 2001} { // The members of the second ring have one point each.
		owners, err := hashring.IdealOwners(n, nodeIDs(n))
		slices.Sort(owners)
		if distinct := len(slices.Compact(owners)); err != nil || distinct != n {
			t.Errorf("got %d distinct owners and error %v, want %d", distinct, err, n)
		}
	}
}

func TestIdealOwners_RejectsInvalidInput(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		partitions int
		members    []string
		want       string
	}{
		{0, nodeIDs(3), "PartitionCount 0"},
		{-5, nodeIDs(3), "PartitionCount -5"},
		{1<<20 + 1, nodeIDs(3), "PartitionCount 1048577"},
		{16, nil, "member count 0"},
		{16, nodeIDs(1<<14 + 1), "member count 16385"},
		{16, []string{"a", ""}, "empty name"},
		{16, []string{"a", "b", "a"}, `"a" is duplicated`},
	} {
		owners, err := hashring.IdealOwners(c.partitions, c.members)
		if err == nil || owners != nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("IdealOwners(%d, %d members): %v, want an error that contains %s",
				c.partitions, len(c.members), err, c.want)
		}
	}
}

func FuzzIdealOwners(f *testing.F) {
	f.Add(16, "node-1,node-2,node-3")
	f.Add(0, "")
	f.Add(1000, "a,a")
	f.Fuzz(func(t *testing.T, partitions int, list string) {
		if partitions > 1000 || len(list) > 500 {
			return
		}
		owners, err := hashring.IdealOwners(partitions, strings.Split(list, ","))
		if err == nil && len(owners) != partitions {
			t.Fatalf("got %d owners, want %d", len(owners), partitions)
		}
	})
}

func TestScore_SpreadsEvenly(t *testing.T) {
	t.Parallel()
	const partitions = 30_000
	ids := nodeIDs(10)
	wins := map[string]int{}
	for p := range partitions {
		best := slices.MaxFunc(ids, func(a, b string) int {
			if hashring.NewScorer(a).Score(p) < hashring.NewScorer(b).Score(p) {
				return -1
			}
			return 1
		})
		wins[best]++
	}
	for id, n := range wins {
		if n < 2700 || n > 3300 { // within 10% of the mean of 3,000
			t.Errorf("%s wins %d of %d partitions, want about %d", id, n, partitions, partitions/len(ids))
		}
	}
}

// Scores must never change, because leaders of different versions must compute the same placement.
func TestScore_MatchesGoldenValues(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		partition int
		node      string
		want      uint64
	}{
		{0, "node-1", 0x736a842e11c633bb},
		{7, "node-1", 0xd7dd4aaa7ba77daf},
		{7, "node-2", 0xdb5d01bbb2a45a49},
	} {
		if got := hashring.NewScorer(c.node).Score(c.partition); got != c.want {
			t.Errorf("Score(%d, %q) = %#x, want %#x", c.partition, c.node, got, c.want)
		}
	}
}

func BenchmarkIdealOwners(b *testing.B) {
	for _, c := range []struct{ partitions, members int }{{1024, 10}, {4096, 20}, {4096, 100}, {65536, 1000}} {
		b.Run(fmt.Sprintf("%dx%d", c.partitions, c.members), func(b *testing.B) {
			members := nodeIDs(c.members)
			for b.Loop() {
				if _, err := hashring.IdealOwners(c.partitions, members); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
