package topology

import "testing"

func TestIsLastOutsideZone(t *testing.T) {
	t.Parallel()
	type zones [3]string // of the nodes a, b and c
	for _, tc := range []struct {
		name                            string
		zones                           zones
		primary, lagging, leaving, want string
	}{
		{name: "no zones", primary: "a"},
		{name: "one zone", zones: zones{"x", "x", "x"}, primary: "a"},
		{name: "two zones", zones: zones{"x", "x", "y"}, primary: "a", want: "c"},
		{name: "it has to join", zones: zones{"x", "x", "y"}, primary: "a", lagging: "c", want: "c"},
		{name: "the primary is alone in its zone", zones: zones{"x", "x", "y"}, primary: "c"},
		{name: "three zones", zones: zones{"x", "y", "z"}, primary: "a"},
		{name: "the other one lags", zones: zones{"x", "y", "z"}, primary: "a", lagging: "c", want: "b"},
		{name: "the other one leaves", zones: zones{"x", "y", "z"}, primary: "a", leaving: "b", want: "c"},
		{name: "only one node has a zone", zones: zones{"", "", "y"}, primary: "a", want: "c"},
		{name: "offline", zones: zones{"x", "x", "y"}},
	} {
		cluster, p := &Topology{}, &Partition{Primary: tc.primary}
		for i, id := range []string{"a", "b", "c"} {
			cluster.Nodes = append(cluster.Nodes, &Node{ID: id, Zone: tc.zones[i]})
			p.Replicas = append(p.Replicas, Replica{Node: id, State: ReplicaInSync})
		}
		if r := p.Replica(tc.lagging); r != nil {
			r.State = ReplicaLagging
		}
		for _, id := range []string{"a", "b", "c", "unknown"} {
			got := cluster.IsLastOutsideZone(p, id, func(other string) bool { return other == tc.leaving })
			if got != (id == tc.want) {
				t.Errorf("%s: got %t for %s", tc.name, got, id)
			}
		}
	}
}
