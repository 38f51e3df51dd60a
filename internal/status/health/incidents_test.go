package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func (c *cluster) addThirdReplica(state topology.ReplicaState) {
	c.Config.ReplicationFactor = 3
	c.partition.Replicas = append(c.partition.Replicas, topology.Replica{Node: "c", State: state})
	c.primary, c.follower = &c.partition.Replicas[0], &c.partition.Replicas[1]
}

func (c *cluster) requireTwoReplicas() {
	c.a.HasTables, c.Settings.MinInSyncReplicas = true, 2
}

func stopStore(n *topology.Node) {
	n.Impairment = topology.ImpairmentStoreDown
	n.Suspension = topology.SuspensionFor(n.Impairment)
}

func suspend(n *topology.Node, reason topology.SuspensionReason) {
	n.Suspension = topology.Suspension{Phase: topology.PhaseFailing, Reason: reason}
}

func failJob(n *topology.Node) {
	n.Problems = []topology.ServiceProblem{{Kind: public.ProblemJobFailing, Node: n.ID, Workload: job}}
}

// In want, "1:" marks a cause in incident 1 and "1>" a consequence. "!" means that it shows its advice there.
var incidentCases = []struct {
	name, want string
	change     func(*cluster)
}{
	{"a dead node", "1:node_down@b! 1>under_replicated", (*cluster).crashFollower},
	{"a dead node and a failing job", "1:node_down@b! job_failing@a 1>under_replicated", func(c *cluster) {
		c.crashFollower()
		failJob(c.a)
	}},
	{"a dead node without the missing replica", "node_down@c under_replicated", func(c *cluster) {
		c.c.State, c.follower.State = topology.NodeDown, topology.ReplicaLearner
	}},
	{"a dead node explains one of two missing replicas", "node_down@b under_replicated", func(c *cluster) {
		c.addThirdReplica(topology.ReplicaLearner)
		c.crashFollower()
	}},
	{"a cluster that is too small anyway", "node_down@b under_replicated placement", func(c *cluster) {
		c.addThirdReplica(topology.ReplicaInSync)
		c.crashFollower()
		c.Config.ReplicationFactor, c.seen.Conflicts = 4, []string{"4 replicas wanted, but the nodes allow only 2"}
	}},
	{"no node to heal on", "1:node_down@c! 1>under_replicated 1>placement placement", func(c *cluster) {
		c.Config.ReplicationFactor, c.c.State = 3, topology.NodeDown
		c.seen.Conflicts = []string{"3 replicas wanted, but the nodes allow only 2: start c", "zones are too small"}
	}},
	{"two dead nodes", "1>too_few_in_sync 1:node_down@b! 1:node_down@c", func(c *cluster) {
		c.addThirdReplica(topology.ReplicaLearner)
		c.requireTwoReplicas()
		c.crashFollower()
		c.c.State = topology.NodeDown
	}},
	{"a pause changes the advice", "1>too_few_in_sync! 1:node_down@b! paused", func(c *cluster) {
		c.requireTwoReplicas()
		c.crashFollower()
		c.Pause = &topology.Pause{Reason: topology.PauseOperator}
	}},
	{"only one dead node has the data", "1>offline! 1:node_down@a! node_down@b", func(c *cluster) {
		c.crashFollower()
		c.a.State, c.partition.Primary = topology.NodeDown, ""
	}},
	{"a dead store", "1:suspended@b! 1>under_replicated", func(c *cluster) {
		stopStore(c.b)
		c.follower.State = topology.ReplicaOut
	}},
	{"a dead store on a node that has returned", "node_down@b 1:suspended@b! 1>under_replicated", func(c *cluster) {
		stopStore(c.b)
		c.follower.State, c.Stragglers = topology.ReplicaOut, []topology.Straggler{{Node: "b"}}
	}},
	{"a dead store that writes need", "1>replication_failing@a! 1:suspended@b!", func(c *cluster) {
		stopStore(c.b)
		c.a.Problems = []topology.ServiceProblem{{Kind: public.ProblemReplicationFailing, Node: "a", Peer: "b"}}
	}},
	{"a dead store and a dead node", "1:node_down@b! 1:suspended@c! 1>under_replicated", func(c *cluster) {
		c.addThirdReplica(topology.ReplicaOut)
		c.crashFollower()
		stopStore(c.c)
	}},
	{"a slow node", "1:suspended@b! 1>under_replicated 1>lagging@b", func(c *cluster) {
		suspend(c.b, topology.SuspendedLagging)
		c.follower.State = topology.ReplicaLagging
	}},
	{"an unreachable node", "1:suspended@b! 1>disconnected@a disconnected@a", func(c *cluster) {
		suspend(c.b, topology.SuspendedUnreachable)
		c.seen.Disconnected = []string{"b", "c"}
	}},
	{"two incidents on one node", "1>suspended@b! 1:job_failing@b! 2>under_replicated 2:lagging@b!", func(c *cluster) {
		failJob(c.b)
		suspend(c.b, topology.SuspendedJob)
		c.b.Suspension.Job, c.follower.State = job.Name, topology.ReplicaLagging
	}},
	{"a job waits for a dead node", "1:node_down@b! 1>job_waiting@b! 1>under_replicated", func(c *cluster) {
		c.crashFollower()
		c.a.Workloads, c.c.Workloads = []topology.Workload{job}, []topology.Workload{job}
		c.Stragglers = []topology.Straggler{{Node: "b", Partitions: []int{0}}}
	}},
}

func TestOf_GroupsCausesWithTheirConsequences(t *testing.T) {
	for _, tc := range incidentCases {
		c := newHealthyCluster()
		tc.change(c)
		var got []string
		numbers := map[int]int{0: 0} // The IDs are arbitrary, so the test numbers them in their order.
		for _, p := range Of(c.Topology, c.seen).Problems {
			if _, found := numbers[p.Incident.ID]; !found {
				numbers[p.Incident.ID] = len(numbers)
			}
			p.Incident.ID = numbers[p.Incident.ID]
			got = append(got, describeIncident(p))
		}
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(strings.FieldsSeq(tc.want))) {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}

func describeIncident(p public.Problem) string {
	text := strings.TrimSuffix(string(p.Kind)+"@"+p.Subject.Node, "@")
	if p.Incident == (public.Incident{}) {
		return text
	}
	if !p.Incident.RepeatsAdvice {
		text += "!"
	}
	if p.Incident.Consequence {
		return fmt.Sprint(p.Incident.ID, ">", text)
	}
	return fmt.Sprint(p.Incident.ID, ":", text)
}
