package store

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestWitness_ObjectsToAnOlderOrReplacedDatabase(t *testing.T) {
	for name, test := range map[string]struct {
		told    []stamp
		doubted stamp
		objects bool
	}{
		"nothing heard":            {doubted: stamp{1, 5}},
		"the same":                 {told: []stamp{{1, 5}}, doubted: stamp{1, 5}},
		"newer":                    {told: []stamp{{1, 4}}, doubted: stamp{1, 5}},
		"older":                    {told: []stamp{{1, 6}}, doubted: stamp{1, 5}, objects: true},
		"a new database":           {told: []stamp{{1, 6}}, doubted: stamp{2, 1}},
		"a replaced database":      {told: []stamp{{1, 5}, {2, 1}, {3, 1}}, doubted: stamp{1, 5}, objects: true},
		"older, but accepted":      {told: []stamp{{1, 9}, {1, 5}}, doubted: stamp{1, 5}},
		"replaced, but then taken": {told: []stamp{{1, 5}, {2, 1}, {1, 6}}, doubted: stamp{1, 6}},
	} {
		before, after := newWitness(), newWitness()
		for _, told := range test.told {
			before.answer("a", witnessRequest{Told: told})
		}
		var saved record
		content := record{Format: recordFormat, Witness: before.snapshot()}.marshal()
		if err := json.Unmarshal(content, &saved); err != nil {
			t.Fatal(err)
		}
		after.inherit(saved.Witness)
		answer := after.answer("a", witnessRequest{Doubted: test.doubted})
		if got := answer.isAheadOf(test.doubted); got != test.objects {
			t.Errorf("%s: got %v, want %v", name, got, test.objects)
		}
	}
}

// Release 0.1.0 sends an empty object, and decodes a stamp.
func TestWitness_TalksToTheFirstRelease(t *testing.T) {
	w := newWitness()
	w.listen("a")(stamp{ID: 1, Count: 6})
	response, _ := json.Marshal(w.answer("a", witnessRequest{}))
	if want := `{"ID":1,"Count":6}`; string(response) != want {
		t.Errorf("got %s, want %s", response, want)
	}
	var answer testimony
	if err := json.Unmarshal(response, &answer); err != nil || !answer.isAheadOf(stamp{ID: 1, Count: 5}) {
		t.Errorf("got %+v and %v, want an objection", answer, err)
	}
}

func TestEvidence_Awaited(t *testing.T) {
	// Node a has crashed, and is the primary. Nodes b and c are down, and d is a new learner.
	type world struct {
		*topology.Topology
		*evidence
		p *topology.Partition
	}
	for name, test := range map[string]struct {
		change func(world)
		want   []string
	}{
		"only a learner has answered": {func(world) {}, []string{"b", "c"}},
		"a replica has answered":      {func(w world) { w.answers["b"] = nil }, nil},
		"the others may answer soon":  {func(w world) { w.answers["b"], w.isOverdue = nil, false }, []string{"c"}},
		"an emptied replica has answered": {func(w world) {
			w.answers["b"], w.p.Replica("b").Emptied = []int{0}, true
		}, nil},
		"a new DataDir has answered": {func(w world) {
			w.answers["b"], w.p.Replica("b").Emptied = nil, true
		}, []string{"c"}},
		"a minimum of 1": {func(w world) { w.Settings.MinInSyncReplicas, w.isOverdue = 1, false }, nil},
		"promoted":       {func(w world) { w.promoted[0] = true }, nil},
		"a loss since":   {func(w world) { w.p.LossIndex = 10 }, nil},
		"a loss before":  {func(w world) { w.p.LossIndex = 9 }, []string{"b", "c"}},
		"abandoned":      {func(w world) { w.Node("b").Abandoned, w.Node("c").Abandoned = true, true }, nil},
		"not relied on":  {func(w world) { w.p.Replica("a").State = topology.ReplicaOut }, nil},
		"up to date": {func(w world) {
			w.p.Replica("a").State, w.p.Replica("a").UpToDate = topology.ReplicaOut, true
		}, []string{"b", "c"}},
		"a clean stop": {func(w world) { w.hasStopped = true }, nil},
		"the clean stop of another process": {func(w world) {
			w.hasStopped, w.p.Replica("b").Unverified = true, true
		}, []string{"b", "c"}},
		"a clean stop with tables": {func(w world) {
			w.hasStopped, w.Node("a").HasTables = true, true
		}, []string{"b", "c"}},
	} {
		w := world{
			Topology: &topology.Topology{Config: topology.Config{ReplicationFactor: 3}, Nodes: []*topology.Node{
				{ID: "a", State: topology.NodeActive}, {ID: "b", State: topology.NodeDown},
				{ID: "c", State: topology.NodeDown}, {ID: "d", State: topology.NodeActive},
			}},
			evidence: &evidence{
				registeredAt: 10, isOverdue: true, answers: map[string][]int{"d": {1}}, promoted: make(map[int]bool),
			},
			p: &topology.Partition{Primary: "a", ReachedThreeReplicas: true, Replicas: []topology.Replica{
				{Node: "a", State: topology.ReplicaInSync}, {Node: "b", State: topology.ReplicaOut},
				{Node: "c", State: topology.ReplicaOut}, {Node: "d", State: topology.ReplicaLearner, Emptied: true},
			}},
		}
		test.change(w)
		if got := w.awaited(w.Topology, w.p, "a"); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
