package call

import (
	"errors"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

func TestDestinationOf(t *testing.T) {
	add := topology.Workload{Kind: topology.WorkloadRoute, Name: "add"}
	cluster := &topology.Topology{Nodes: []*topology.Node{
		{ID: "a", Workloads: []topology.Workload{add}},
		{ID: "b", Workloads: []topology.Workload{add, hold.StateJob("sums")}},
		{ID: "c"},
	}}
	on := func(primary string) topology.Partition { return topology.Partition{Primary: primary} }
	revoked := func(primary string) topology.Partition {
		return topology.Partition{Primary: primary, Move: &topology.Move{Stage: topology.StageRevoke}}
	}
	const short, long = 5 * time.Second, 30 * time.Second
	for name, test := range map[string]struct {
		p                   topology.Partition
		noLease, isStopping bool
		want                destination
	}{
		"serving":             {p: on("b"), want: destination{owner: "b", timeout: short}},
		"undeclared":          {p: on("c"), want: destination{"", errUndeclared, short}},
		"offline":             {want: destination{"", errNoPrimary, short}},
		"moving":              {p: revoked("a"), want: destination{"", errMoving, short}},
		"moving with a state": {p: revoked("b"), want: destination{"", errMoving, long}},
		"no lease":            {p: on("b"), noLease: true, want: destination{"", errNoLease, short}},
		"stopping": {
			p: on("b"), noLease: true, isStopping: true, want: destination{"b", nil, short},
		},
		"stopping with the last copy": {
			p: on("a"), noLease: true, isStopping: true, want: destination{reason: errStopping},
		},
	} {
		o := observation{
			self: "a", topology: cluster, function: add, hasLease: !test.noLease, isStopping: test.isStopping,
			refusal: func(*topology.Topology, int) error { return nil },
		}
		got, want := o.destinationOf(&test.p), test.want
		if got.owner != want.owner || !errors.Is(got.reason, want.reason) || got.timeout != want.timeout {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}

func TestSplitItems_CoverEachHashOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		count := rapid.IntRange(1, 12).Draw(t, "partitions")
		pending, answered := splitItems([]*Item{{partitions: 1}}, count), []*Item(nil)
		for range rapid.IntRange(0, 3).Draw(t, "rounds") {
			n := rapid.IntRange(0, len(pending)).Draw(t, "answers")
			count <<= rapid.IntRange(0, 2).Draw(t, "splits")
			answered, pending = append(answered, pending[:n]...), splitItems(pending[n:], count)
		}
		for hash := range count {
			covers := func(item *Item) bool { return hash%item.partitions == item.partition }
			if n := topology.CountFunc(answered, covers) + topology.CountFunc(pending, covers); n != 1 {
				t.Fatalf("%d items cover the hash %d", n, hash)
			}
		}
	})
}
