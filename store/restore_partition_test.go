package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestPlanFollowers(t *testing.T) {
	t.Parallel()
	const loadedAt = 10
	var (
		old        = topology.Replica{State: topology.ReplicaInSync, Session: loadedAt}
		copied     = topology.Replica{State: topology.ReplicaInSync, Session: loadedAt + 1}
		readmitted = topology.Replica{State: topology.ReplicaInSync, Session: loadedAt + 1, Readmitted: true}
		oldLearner = topology.Replica{State: topology.ReplicaLearner, Session: loadedAt}
		learner    = topology.Replica{State: topology.ReplicaLearner, Session: loadedAt + 1}
		upToDate   = topology.Replica{State: topology.ReplicaOut, Session: loadedAt + 1, UpToDate: true}
		failing    = topology.Replica{State: topology.ReplicaOut, Problem: "the copy has failed"}
	)
	for name, test := range map[string]struct {
		minimum int
		b, c    topology.Replica
		want    string
	}{
		"the first follower goes out":          {2, old, old, "copying, mark b"},
		"the minimum keeps the second":         {2, learner, old, "copying"},
		"a successor stays":                    {1, learner, old, "copying"},
		"the second follows":                   {2, copied, old, "copying, mark c"},
		"the last copy counts too":             {2, copied, learner, "copying"},
		"all have copied":                      {3, copied, copied, "restored"},
		"a needed follower copies immediately": {3, old, old, "copying, mark b, reset b"},
		"a copy from before starts again":      {2, copied, oldLearner, "copying, mark c"},
		"a readmission is no copy":             {2, copied, readmitted, "copying, mark c"},
		"a readmission is prevented":           {3, copied, upToDate, "copying, mark c"},
		"a failed copy that is not needed":     {2, copied, failing, "restored"},
		"a failed copy that is needed":         {3, copied, failing, "blocked"},
	} {
		cluster := &topology.Topology{
			Config: topology.Config{ReplicationFactor: 3}, Settings: topology.Settings{MinInSyncReplicas: test.minimum},
		}
		p := &topology.Partition{Primary: "a", Replicas: []topology.Replica{old, test.b, test.c}}
		for i, id := range []string{"a", "b", "c"} {
			p.Replicas[i].Node = id
			node := &topology.Node{ID: id, State: topology.NodeActive, Hooks: topology.HookTransition}
			cluster.Nodes = append(cluster.Nodes, node)
		}
		state, commands := planFollowers(cluster, p, loadedAt)
		got := []string{string(state)}
		for _, command := range commands {
			if mark, ok := command.(fsm.MarkReplica); ok && mark.Transient {
				got = append(got, "mark "+mark.Node)
			} else if reset, ok := command.(fsm.ResetReplica); ok {
				got = append(got, "reset "+reset.Node)
			} else {
				got = append(got, fmt.Sprintf("%+v", command))
			}
		}
		if got := strings.Join(got, ", "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
