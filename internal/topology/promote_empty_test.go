package topology

import "testing"

// Restarting the partition empty would erase the data on b as soon as its store returns.
func TestMayPromoteEmpty_SparesTheDataOfARunningNodeWhoseStoreIsDown(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		b    Node
		want bool
	}{
		"b is down":              {Node{ID: "b", State: NodeDown}, true},
		"only its store is down": {Node{ID: "b", State: NodeActive, Impairment: ImpairmentStoreDown}, false},
	} {
		p := &Partition{Replicas: []Replica{{Node: "b", State: ReplicaOut}}}
		topo := &Topology{
			ClusterVersion: promotingEmptyVersion,
			Nodes:          []*Node{&tc.b, {ID: "c", State: NodeActive, Newcomer: true}},
		}
		if got := topo.MayPromoteEmpty(p, "c"); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
