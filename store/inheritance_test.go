package store

import (
	"maps"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestLackedBy(t *testing.T) {
	// The chain is 1.1 to 1.3, and 2.1. The node had also got 1.4, which the primary of epoch 2 lacked.
	h := history{maxBytes: 1 << 20}
	for _, e := range []entry{
		{Change{Key: "a", Data: []byte("1.2")}, step{position{1, 1}, position{1, 2}}},
		{Change{Key: "b", Data: []byte("1.3")}, step{position{1, 2}, position{1, 3}}},
		{Change{Key: "c", Data: []byte("1.4")}, step{position{1, 3}, position{1, 4}}},
		{Change{Key: "a", Data: []byte("2.1")}, step{position{1, 3}, position{2, 1}}},
	} {
		h.add(&e)
	}
	at := func(epoch, sequence uint64) followerState {
		return followerState{IsKnown: true, Complete: position{epoch, sequence}, Newest: position{epoch, sequence}}
	}
	latest := inheritance{progress: exactly(position{2, 1})}
	withGap := progress{isKnown: true, complete: position{2, 1}, newest: position{2, 3}}
	withLoose := inheritance{progress: withGap, loose: map[string]Change{"a": {Key: "a", Data: []byte("2.3")}}}
	crashed := inheritance{progress: latest.progress, hasForgotten: true}
	crashed.progress.unsureIn = 2
	type values = map[string]string
	for name, test := range map[string]struct {
		primary  inheritance
		follower followerState
		want     values // nil if any key may be among them
	}{
		"equal":                 {latest, at(2, 1), values{}},
		"ahead":                 {latest, at(2, 5), values{}},
		"behind":                {latest, at(1, 3), values{"a": "2.1"}},
		"a key changed twice":   {latest, at(1, 1), values{"a": "2.1", "b": "1.3"}},
		"on another chain":      {latest, at(1, 4), values{"a": "2.1"}},
		"ahead of a fork":       {inheritance{progress: exactly(position{1, 4})}, at(2, 1), values{"c": "1.4"}},
		"beyond the history":    {latest, at(0, 0), nil},
		"an unknown follower":   {latest, followerState{}, nil},
		"an unknown primary":    {inheritance{}, at(2, 1), nil},
		"it has copied since":   {inheritance{}, at(3, 1), values{}},
		"loose changes":         {withLoose, at(1, 2), values{"a": "2.3", "b": "1.3"}},
		"unknown loose changes": {inheritance{progress: withGap}, at(2, 1), nil},

		"a crash of all":             {crashed, at(1, 3), values{}},
		"a failed write and a crash": {inheritance{progress: withGap, hasForgotten: true}, at(1, 3), nil},
	} {
		test.primary.epoch, test.primary.past = 3, h.snapshot()
		changes, ok := test.primary.lackedBy(test.follower)
		got := values{}
		for key, c := range changes {
			got[key] = string(c.Data)
		}
		if ok != (test.want != nil) || !maps.Equal(got, test.want) {
			t.Errorf("%s: got %v and %v, want %v", name, got, ok, test.want)
		}
	}
}

func TestSuspectToTakeOut(t *testing.T) {
	type states = map[string]followerState
	needsAll := func(t *topology.Topology) { t.Settings.MinInSyncReplicas = 3 }
	for name, test := range map[string]struct {
		suspects int // b, or b and c
		states   states
		change   func(*topology.Topology)
		want     string
	}{
		"both work":                  {suspects: 2, states: states{"b": {}, "c": {}}, want: "b"},
		"one is silent":              {suspects: 2, states: states{"b": {}}, want: "c"},
		"both are silent or failing": {suspects: 2, states: states{"b": {IsFailing: true}}},
		"a needed one works":         {suspects: 1, states: states{"b": {}}, change: needsAll, want: "b"},
		"a needed one is silent":     {suspects: 1, change: needsAll},
		"the other is copying": {suspects: 1, states: states{"b": {}}, change: func(t *topology.Topology) {
			t.Partitions[0].Replicas[2].State = topology.ReplicaLearner
		}},
	} {
		p := &topology.Partition{Primary: "a", ReachedThreeReplicas: true}
		cluster := &topology.Topology{Partitions: []*topology.Partition{p}}
		cluster.Config.ReplicationFactor = 3
		for _, id := range []string{"a", "b", "c"} {
			p.Replicas = append(p.Replicas, topology.Replica{Node: id, State: topology.ReplicaInSync})
			cluster.Nodes = append(cluster.Nodes, &topology.Node{
				ID: id, State: topology.NodeActive, Hooks: topology.HookTransition, StoreUsesWrite: true,
			})
		}
		if test.change != nil {
			test.change(cluster)
		}
		got, suspects := "", []*topology.Replica{p.Replica("b"), p.Replica("c")}[:test.suspects]
		if r := suspectToTakeOut(cluster, p, suspects, test.states); r != nil {
			got = r.Node
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
